"""Two nights of the month in benchmarks/month.py: a process is killed, a file is broken, and the light changes."""

from __future__ import annotations

from pathlib import Path

import pandas as pd
import pytest

from benchmarks.month import Night, misjudged, simulate


@pytest.mark.minutes(cpu=4)
@pytest.mark.timeout(1800)
def test_nights_leave_every_video_once_and_every_model_judged(tmp_path: Path) -> None:
    nights = [
        Night(number=0, num_clips=3, is_dark=False, has_broken_file=False, killed_at=None),
        Night(number=1, num_clips=1, is_dark=True, has_broken_file=True, killed_at="training"),
    ]
    settings = ("optimisation.num_steps=30", "recording.checkpoint_every_steps=5")
    rows = simulate(tmp_path, nights, "debug", settings, {"GWM_INGEST_ACTORS": "0"})  # checks the rest
    assert [row["was_killed"] for row in rows] == [False, True]


def test_worse_models_in_use_and_clear_gains_left_out_are_misjudged() -> None:
    nights = pd.DataFrame(
        [
            ("promoted", 50.0, None),  # the first one
            ("promoted", 51.0, 50.0),
            ("promoted", 49.0, 51.0),
            ("kept", 50.0, 49.0),  # too little to be seen
            ("kept", 52.0, 49.0),
            ("nothing new", None, 49.0),
        ],
        columns=["outcome", "challenger_j", "champion_j"],
    )
    assert misjudged(nights) == [2, 4]
