"""Simulates nights of scheduled ingestion and retraining on real footage, through the deployments of ``gwm up``.

Street cameras come first, and underwater cameras join as a fifth of the footage. In between, the servers are restarted
while a run is starting, a card reuses its names, and a recording grows. At the end, every model is scored on annotated
clips of both kinds. It takes hours on a CPU; with --folder, an interrupted run continues with its night.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, TypedDict

import numpy as np
from matplotlib import pyplot as plt
from prefect.client.schemas.objects import StateType

from benchmarks.month_footage import STREETS, UNDERWATER, Night, deliver, plan_nights, unseen_clips
from benchmarks.schedule import INGEST, MASKS, RETRAIN, Installation
from benchmarks.scoreboard.clips import Clip, find_clips
from benchmarks.scoreboard.measure import PRODUCT, measure
from benchmarks.scoreboard.product import Product
from pipelines.runtime.environment import environment_defaults
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.promotion.ledger import read_decisions
from tasks.promotion.record import DecisionRecord
from tasks.registry.versions import CHAMPION, find_alias
from tests.shared import SHARED

MODEL = "month"
MIN_GAIN_F1 = 10.0
MAX_LOSS_J = 0.5


class Outcome(TypedDict):
    """One night. ``decisions`` has the challenger, whether it was promoted, and the reason."""

    num_frames: list[int]
    """Of each upload."""
    decisions: list[tuple[str, bool, str]]
    champion: str | None


class Truth(NamedTuple):
    """A model's scores on the unseen clips, in percent."""

    underwater_f1: float
    streets_j: float


def simulate(folder: Path, nights: Sequence[Night], edits: Mapping[str, Mapping[str, Any]]) -> list[Outcome]:
    """Run the nights that ``folder`` lacks, and check the final state. ``edits`` are parameters by deployment."""
    settings = Settings(home=folder / "home")
    places = {"GWM_HOME": folder / "home", "GWM_FOOTAGE": folder / "footage", "GWM_DATASET": folder / "dataset"}
    os.environ.update({name: str(path) for name, path in places.items()})
    os.environ.update(environment_defaults(settings))
    record = folder / "nights.json"
    outcomes: list[Outcome] = json.loads(record.read_text()) if record.exists() else []
    with Installation(settings) as installation:
        installation.switch_off(MASKS)  # the dataset's masks would double the time
        installation.edit(RETRAIN, {"model": MODEL})
        for name, parameters in edits.items():
            installation.edit(name, parameters)
        for night in nights[len(outcomes) :]:
            num_frames = _deliver_once(night, folder / "footage", folder / f"delivered-{len(outcomes) + 1}.json")
            _run_night(night, installation, settings)
            records = _judgements(settings)[::-1][sum(len(each["decisions"]) for each in outcomes) :]
            decisions = [(each.challenger, each.promoted, each.reason) for each in records]
            champion = find_alias(settings, name=MODEL, alias=CHAMPION)
            reference = champion.reference if champion else None
            outcomes.append(Outcome(num_frames=num_frames, decisions=decisions, champion=reference))
            _write_json(record, outcomes)
            print(f"night {len(outcomes)}:", *(decisions or ["no training"]), flush=True)
    _check(folder, nights, outcomes, settings)
    return outcomes


def _judgements(settings: Settings) -> list[DecisionRecord]:
    """Return the decisions on challengers, newest first."""
    return [each for each in read_decisions(MODEL, settings) if each.kind in ("first model", "gate")]


def _deliver_once(night: Night, footage: Path, record: Path) -> list[int]:
    """Return the frames of each upload. A resumed night keeps its files, because x264 may not repeat their bytes."""
    if not record.exists():
        _write_json(record, [deliver(upload, footage) for upload in night.uploads])
    return list(json.loads(record.read_text()))


def _write_json(file: Path, content: object) -> None:
    file.with_suffix(".partial").write_text(json.dumps(content, indent=1))
    file.with_suffix(".partial").replace(file)


def _run_night(night: Night, installation: Installation, settings: Settings) -> None:
    def has_checkpoint(_: object) -> bool:
        return any((settings.home_path / "runs").glob("*/checkpoints/*/checkpoint.json"))

    is_starting = (lambda run: run.state_type == StateType.PENDING) if night.restart == "starting" else None
    if night.restart != "training":  # the ingest's event could start the retraining
        installation.run_by_schedule(INGEST, is_starting)
    installation.run_by_schedule(RETRAIN, has_checkpoint if night.restart == "training" else None)


def _check(folder: Path, nights: Sequence[Night], outcomes: Sequence[Outcome], settings: Settings) -> None:
    """Assert that every recording is stored whole and once, each model is judged once, and no checkpoint is left."""
    sent = Counter(
        (upload.name, num_frames)
        for night, outcome in zip(nights, outcomes, strict=True)
        for upload, num_frames in zip(night.uploads, outcome["num_frames"], strict=True)
        if upload.fraction == 1
    )
    videos = open_dataset(str(folder / "dataset")).videos
    stored = Counter((video.source.rpartition("/footage/")[2], video.num_frames) for video in videos)
    assert stored == sent, f"lost: {sent - stored}; stored twice or in part: {stored - sent}"
    assert all(night.uploads or not outcome["decisions"] for night, outcome in zip(nights, outcomes, strict=True))
    decisions = _judgements(settings)
    assert len({record.challenger for record in decisions}) == len(decisions)
    assert all(record.promoted == again.promote for record in decisions if (again := record.replayed()))
    assert not list((folder / "home" / "runs").iterdir())


def score(model: str | None, clips: Sequence[Clip], cache: Path) -> Truth:
    """Segment the unseen clips with a model, or without one."""
    rows = [row for row in measure(Product.open(cache, model), clips, segment=True) if row.method == PRODUCT]
    return Truth(*(100 * float(np.mean([r.scores[name] for r in rows if name in r.scores])) for name in ("F1", "J")))


def champion_gains(outcomes: Sequence[Outcome], truths: Mapping[str | None, Truth], since: int) -> Iterator[Truth]:
    """Yield the gain of the champion over that before night ``since``, after each of the next two retrainings."""
    before = truths[outcomes[since - 1]["champion"]]
    for outcome in [each for each in outcomes[since:] if each["decisions"]][:2]:
        yield Truth(*np.subtract(truths[outcome["champion"]], before).tolist())


def draw(nights: Sequence[Night], outcomes: Sequence[Outcome], truths: Mapping[str | None, Truth], file: Path) -> None:
    """Plot both true scores of the champion and the challengers, above the footage that has arrived."""
    figure, (*panels, footage) = plt.subplots(3, sharex=True, figsize=(8, 6), layout="constrained")
    numbers = range(len(nights))
    for index, (axes, label) in enumerate(zip(panels, ("under water, F1", "streets, J"), strict=True)):
        champions = [truths[each["champion"]][index] for each in outcomes]
        axes.step(numbers, champions, where="post", color="C0", label="champion")
        axes.axhline(truths[None][index], color="grey", linestyle=":", label="no model")
        for promoted, style, name in ((True, "C2^", "promoted"), (False, "C3v", "rejected")):
            tried = [
                (n, truths[ref][index]) for n in numbers for ref, won, _ in outcomes[n]["decisions"] if won == promoted
            ]
            if tried:
                axes.plot(*zip(*tried, strict=True), style, markersize=9, label=f"challenger, {name}")
        axes.set(ylabel=label, ylim=(min(champions) - 10, max(champions) + 10))
    panels[0].legend(loc="lower right", fontsize="small")
    totals = [_frames_until(nights[: number + 1], outcomes) for number in numbers]
    streets = [each[STREETS] for each in totals]
    footage.bar(numbers, streets, color="grey", label=STREETS)
    footage.bar(numbers, [each[UNDERWATER] for each in totals], bottom=streets, color="C9", label=UNDERWATER)
    footage.set(ylabel="frames so far", xticks=numbers, xticklabels=[night.label for night in nights])
    footage.legend(fontsize="small")
    figure.suptitle("Six nights of retraining, scored on unseen clips")
    figure.savefig(file)


def _frames_until(nights: Sequence[Night], outcomes: Sequence[Outcome]) -> Counter[str]:
    """Return the frames that have arrived by kind; of a file that grows, about as many as its latest state has."""
    latest = {
        (upload.name, upload.frames.start): round(upload.fraction * num_frames)
        for night, outcome in zip(nights, outcomes, strict=False)
        for upload, num_frames in zip(night.uploads, outcome["num_frames"], strict=True)
    }
    return sum((Counter({name.partition("/")[0]: count}) for (name, _), count in latest.items()), Counter())


def main(arguments: list[str] | None = None) -> None:
    """Simulate the nights, print the decisions and true scores, and plot them."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks month", description=__doc__)
    parser.add_argument("--folder", type=Path, help="folder for all files; default: a temporary one")
    parser.add_argument("--plot", type=Path, default=Path("month.png"))
    options = parser.parse_args(arguments or [])
    clips = find_clips(SHARED / "data")
    if not unseen_clips(clips):
        sys.exit(f"{SHARED / 'data'} has no footage: set GWM_TEST_SHARED as docs/development.md describes")
    nights = plan_nights(SHARED / "data", clips)
    weights = {"weights": str(SHARED / "data/optical_flow/raft-small.pth")}
    edits = {INGEST: {"recipe": {"keep_recipe": True, "excerpts": True, **weights}}, RETRAIN: weights}
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.folder or Path(temporary)).resolve()
        outcomes = simulate(folder, nights, edits)
        named = {name for each in outcomes for name in (each["champion"], *(ref for ref, _, _ in each["decisions"]))}
        models = [None, *sorted(named)]
        truths = {model: score(model, unseen_clips(clips), folder / "scoreboard") for model in models}
    for model, truth in truths.items():
        print(f"{model or 'no model'}: F1 {truth.underwater_f1:.1f} under water, J {truth.streets_j:.1f} on streets")
    draw(nights, outcomes, truths, options.plot)
    joined = next(
        n for n, night in enumerate(nights) if any(each.name.startswith(UNDERWATER) for each in night.uploads)
    )
    gains = list(champion_gains(outcomes, truths, joined))
    if not any(gain.underwater_f1 >= MIN_GAIN_F1 and gain.streets_j >= -MAX_LOSS_J for gain in gains):
        sys.exit(f"expected a champion that gains {MIN_GAIN_F1:g} F1 and loses at most {MAX_LOSS_J:g} J, got {gains}")


if __name__ == "__main__":
    main(sys.argv[1:])
