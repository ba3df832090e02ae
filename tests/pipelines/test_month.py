"""The story of benchmarks/month.py on a few rendered clips, through the deployments of real servers."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.month import Truth, champion_gains, simulate
from benchmarks.month_footage import Night, Upload
from benchmarks.schedule import INGEST, RETRAIN
from tasks.synthetic.footage import render_footage


@pytest.mark.minutes(cpu=6)
@pytest.mark.timeout(2400)
def test_restarts_reused_names_and_a_growing_file_lose_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first restart kills an ingest as it starts, and the second a training."""
    for name in ("GWM_INGEST_ACTORS", "GWM_TRAIN_WORKERS"):
        monkeypatch.setenv(name, "0")
    render_footage(tmp_path / "rendered", num_clips=4, num_frames=24, size=(64, 112))
    clips = sorted((tmp_path / "rendered").rglob("*.mp4"))
    first = [Upload(source=clips[number], name=f"{number}.mp4") for number in range(2)]
    nights = [
        Night(label="", uploads=[*first, Upload(source=clips[2], name="2.ts", fraction=0.7)], restart="starting"),
        Night(
            label="",
            uploads=[Upload(source=clips[3], name="0.mp4"), Upload(source=clips[2], name="2.ts")],
            restart="training",
        ),
    ]
    overrides = ["optimisation.num_steps=60", "recording.checkpoint_every_steps=5"]
    edits = {INGEST: {"recipe": {"keep_recipe": True}}, RETRAIN: {"experiment": "debug", "overrides": overrides}}
    outcomes = simulate(tmp_path, nights, edits)  # checks the dataset, the settings and the ledger
    assert [len(each["decisions"]) for each in outcomes] == [1, 1]


def test_gains_are_those_of_the_champions_after_the_first_two_retrainings() -> None:
    decided = [("", True, "")]
    nights = [("a", decided), ("a", decided), ("a", []), ("b", decided), ("c", decided)]
    outcomes = [{"champion": champion, "decisions": decisions} for champion, decisions in nights]
    truths = {"a": Truth(30, 70), "b": Truth(45, 69), "c": Truth(60, 80)}
    assert list(champion_gains(outcomes, truths, since=1)) == [(0, 0), (15, -1)]
