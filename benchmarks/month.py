"""Simulates a month of scheduled retraining in minutes, with bursts of footage, corrupt files and data drift.

A Prefect schedule runs the flow ``retrain-on-new-footage`` every 20 seconds instead of every night. In some nights its
process is killed at a random stage, and the next scheduled run resumes. One night the first model is promoted by
mistake and rolled back; another night an undertrained model is submitted. Finally, every model version is scored on
held-out footage with known masks.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pandas as pd
from matplotlib import pyplot as plt
from prefect.client.orchestration import SyncPrefectClient

from benchmarks import schedule
from benchmarks.schedule import STAGES, Schedule, Stage
from pipelines.runtime import environment_defaults, servers
from tasks.dataset import open_dataset
from tasks.dataset.rejections import read_rejected
from tasks.evaluation import LABEL_FREE, EvaluationJob, evaluate
from tasks.evaluation.benchmarks import open_benchmark
from tasks.footage.rendering import Scene
from tasks.footage.rendering.clips import CLIPS, demo_scene
from tasks.prediction import choose_preset
from tasks.promotion import REJECTED_KEPT, promote, read_decisions, roll_back
from tasks.registry import CHAMPION, WEIGHTS_FILE, find_alias, list_models, resolve_model
from tasks.settings import Settings
from tasks.visualisation.video import VideoWriter

MODEL = "month"
SIZE = (144, 256)
NUM_FRAMES = 16
HIDDEN_CLIPS = 96
FIRST_CLIPS = 32
CLIPS_OF_A_BURST = 8
NIGHTS_BETWEEN = 3
LIGHT_AFTER_DUSK = 0.3  # brightness factor in the second half of the month
SCENES_OF_A_MONTH = 10**7  # seed offset, so that months with different seeds share no scene
TOLD_APART = 2.0  # the gate must pick the better model if their J differs by more points than this

EXPERIMENT = "demo"
OVERRIDES = (
    *("method.base_channels=8", "optimisation.warmup_steps=10", "optimisation.precision=f32"),
    "optimisation.num_steps=150",
    *("recording.checkpoint_every_steps=30", "recording.pictures_every_steps=1000"),
)

IN_A_HURRY = ("optimisation.num_steps=20",)


@dataclass(frozen=True, kw_only=True)
class Night:
    """What happens before and in one night.

    ``first_scene`` is the seed of its first scene, and ``killed_at`` the stage in which the process is killed, if any.
    With ``has_hurried_training``, a model is trained from scratch for far too few steps after the scheduled run.
    """

    number: int
    num_clips: int
    is_dark: bool
    has_broken_file: bool
    killed_at: Stage | None
    first_scene: int = 0
    has_hurried_training: bool = False


def plan_nights(count: int, seed: int = 0) -> tuple[Night, ...]:
    """Plan the nights: footage arrives every third; every second burst has a corrupt file, every second is killed."""
    draw = random.Random(seed)
    nights = []
    for number in range(count):
        burst = number // NIGHTS_BETWEEN
        has_burst = number % NIGHTS_BETWEEN == 0
        nights.append(
            Night(
                number=number,
                num_clips=0 if not has_burst else CLIPS_OF_A_BURST if number else FIRST_CLIPS,
                is_dark=2 * number >= count,
                has_broken_file=has_burst and burst % 2 == 1,
                killed_at=draw.choice(STAGES) if has_burst and burst % 2 == 1 else None,
                first_scene=seed * SCENES_OF_A_MONTH + 1000 * number,
                has_hurried_training=number == count // 2 - 2,
            )
        )
    return tuple(nights)


def draw_scene(seed: int, num_frames: int) -> Scene:
    """Return a scene like one of the demo's, which a small network can learn."""
    return demo_scene(CLIPS[seed % len(CLIPS)], seed=seed, num_frames=num_frames, size=SIZE)


def write_video(scene: Scene, path: Path, *, is_dark: bool) -> None:
    """Write a scene under a temporary name first, since the folder is being watched."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with VideoWriter(path.with_suffix(".tmp"), fps=24, crf=12) as writer:
        for time_ in range(scene.num_frames):
            writer.write((scene.frame(time_) * (LIGHT_AFTER_DUSK if is_dark else 1)).astype(np.uint8))
    path.with_suffix(".tmp").replace(path)


def deliver(night: Night, folder: Path) -> None:
    """Make the videos of a night, then let all of them arrive at once."""
    upload = folder / "upload"
    upload.mkdir(exist_ok=True)
    for index in range(night.num_clips):
        scene = draw_scene(night.first_scene + index, NUM_FRAMES)
        write_video(scene, upload / f"night{night.number:02d}_{index}.mp4", is_dark=night.is_dark)
    if night.has_broken_file:
        (upload / f"night{night.number:02d}_broken.mp4").write_text(f"upload {night.number} was cut off")
    for video in upload.iterdir():
        video.replace(folder / "footage" / video.name)


def simulate(
    folder: Path,
    nights: Sequence[Night],
    experiment: str = EXPERIMENT,
    overrides: Sequence[str] = OVERRIDES,
    environment: Mapping[str, str] | None = None,
) -> list[dict[str, Any]]:
    """Simulate the nights and check the final state; return one row per night."""
    settings = Settings(home=folder / "home")
    places = {"GWM_HOME": folder / "home", "GWM_FOOTAGE": folder / "footage", "GWM_DATASET": folder / "dataset"}
    os.environ.update({name: str(path) for name, path in places.items()})
    os.environ.update({**environment_defaults(settings), "GWM_TRAIN_WORKERS": "0", **(environment or {})})
    (folder / "footage").mkdir(parents=True)
    deliver(nights[0], folder)
    rows = []
    try:
        with SyncPrefectClient(schedule.start(settings, MODEL, experiment, overrides)) as client:
            runs = Schedule(settings, folder / "dataset", client)
            for night in nights:
                if night.number:
                    deliver(night, folder)
                row = {**asdict(night), **runs.next_result(night.killed_at), "home_mb": megabytes(folder / "home")}
                if night.has_hurried_training:
                    row |= runs.train_anew(IN_A_HURRY)
                if night.number == 2 * len(nights) // 3:
                    promote_by_mistake(settings)
                champion = find_alias(settings, name=MODEL, alias=CHAMPION)
                rows.append({**row, "in_use": champion.reference if champion else None})
                print(
                    f"night {night.number:2d}  {row['seconds']:4.0f} s  {row['outcome']:12s} {row.get('reason', '')}",
                    flush=True,
                )
    finally:
        servers.down(settings)
    check(folder, nights, settings)
    return rows


def promote_by_mistake(settings: Settings) -> None:
    """Promote the oldest model that is not in use, and roll back."""
    champion = find_alias(settings, name=MODEL, alias=CHAMPION)
    others = [model for model in list_models(settings, name=MODEL) if model != champion]
    if champion and others:
        promote(others[0].reference, "by mistake", settings)
        roll_back(MODEL, "it was a mistake", settings)
        assert find_alias(settings, name=MODEL, alias=CHAMPION).version == champion.version


def check(folder: Path, nights: Sequence[Night], settings: Settings) -> None:
    """Assert that every video is stored once, decisions are reproducible, and no leftovers accumulate."""
    sent = {path.stem for path in (folder / "footage").iterdir()}
    broken = {name for name in sent if name.endswith("broken")}
    videos = open_dataset(str(folder / "dataset")).videos
    assert sorted(video.clip for video in videos) == sorted(sent - broken)
    assert {Path(rejection.source).stem for rejection in read_rejected(str(folder / "dataset"))} == broken
    decisions = read_decisions(MODEL, settings)
    versions = list_models(settings, name=MODEL)
    judged = [record.challenger for record in decisions if record.kind in ("first model", "gate")]
    assert len(set(judged)) == len(judged)  # each version once
    assert {model.reference for model in versions} <= set(judged)
    replayed = [(record.promoted, again.promote) for record in decisions if (again := record.replayed())]
    assert all(before == now for before, now in replayed)
    promoted = [record.challenger for record in decisions if record.promoted]
    assert [model.reference for model in versions if CHAMPION in model.aliases] == promoted[:1]
    weights = list((folder / "home" / "mlflow_artifacts").rglob(WEIGHTS_FILE))
    assert 0 < len(weights) == len(versions) <= len(set(promoted)) + REJECTED_KEPT
    assert not list((folder / "home" / "runs").iterdir())  # no checkpoint of a finished training


def megabytes(folder: Path) -> float:
    """Return the size of all files below a folder."""
    return sum(path.stat().st_size for path in folder.rglob("*") if path.is_file()) / 2**20


def score_versions(folder: Path, settings: Settings, seed: int = 0) -> pd.DataFrame:
    """Return J of every registered version (one row each) on held-out scenes; odd-numbered scenes are dark."""
    for index in range(HIDDEN_CLIPS):
        scene = draw_scene(seed * SCENES_OF_A_MONTH + 10**6 + index, num_frames=6)
        truth = folder / f"hidden/truth/{index}/masks"
        truth.mkdir(parents=True, exist_ok=True)
        write_video(scene, folder / f"hidden/footage/{index}.mp4", is_dark=index % 2 == 1)
        for frame in range(scene.num_frames):
            cv2.imwrite(str(truth / f"{frame:05d}.png"), 255 * scene.masks(frame).any(0).astype(np.uint8))
    benchmark = open_benchmark("rendered", str(folder / "hidden"))
    scores = {}
    for model in list_models(settings, name=MODEL):
        folder = str(resolve_model(model.reference, settings))
        job = EvaluationJob(model_uri=folder, preset=choose_preset(folder), num_pictured=0)
        report = evaluate(job, benchmark).report
        scores[model.reference] = {
            int(each.name): each.mean("J", report.headline_protocol, LABEL_FREE) for each in report.sequences
        }
    return pd.DataFrame.from_dict(scores, orient="index")


def tabulate(rows: Sequence[Mapping[str, Any]], scores: pd.DataFrame) -> pd.DataFrame:
    """Return the nights with J in percent of the challenger, the previous champion and the model then in use.

    Dark scenes are weighted by the fraction of dark footage so far, since no gate can know future footage. ``error`` is
    the standard error, over scenes, of the difference between challenger and champion.
    """
    table = pd.DataFrame(rows).set_index("number")
    dark = ((table.num_clips * table.is_dark).cumsum() / table.num_clips.cumsum()).to_numpy()[:, None]
    is_dark = scores.columns.to_numpy() % 2 == 1
    weights = np.where(is_dark, dark / is_dark.sum(), (1 - dark) / (~is_dark).sum())
    by_scene = {role: 100 * scores.reindex(table[role]).to_numpy() for role in ("challenger", "champion", "in_use")}
    for role, j in by_scene.items():
        table[f"{role}_j"] = (weights * j).sum(1)
    difference = by_scene["challenger"] - by_scene["champion"]
    spread = np.where(is_dark, *(difference[:, part].std(1, ddof=1)[:, None] for part in (is_dark, ~is_dark)))
    table["error"] = np.sqrt((weights**2 * spread**2).sum(1))
    return table


def misjudged(table: pd.DataFrame) -> list[int]:
    """Return the nights in which a worse model was promoted, or one that is clearly better was not."""
    ahead = table.challenger_j - table.champion_j
    was_promoted = table.outcome == "promoted"
    return list(table.index[(was_promoted & (ahead < 0)) | (~was_promoted & (ahead > TOLD_APART))])


def draw(table: pd.DataFrame, target: Path) -> None:
    """Plot the timeline: footage, J of the challengers and of the model in use, and resource use."""
    figure, (footage, quality, machine) = plt.subplots(3, sharex=True, figsize=(9, 8), layout="constrained")
    footage.bar(table.index, table.num_clips, color=np.where(table.is_dark, "#335", "#8ac"))
    broken = table.index[table.has_broken_file]
    footage.plot(broken, [0.5] * len(broken), "rx", label="and a broken file")
    footage.set_ylabel("videos that arrive\n(dark: filmed at dusk)")
    quality.step(table.index, table.in_use_j, where="post", label="model in use")
    for outcome, marker, name in (("promoted", "^", "promoted"), ("kept", "v", "not promoted")):
        tried = table[table.outcome == outcome]
        quality.plot(tried.index, tried.challenger_j, marker, label=f"challenger, {name}")
    quality.set_ylabel("J on held-out footage\nlike that received so far")
    for column, name in (("memory_mb", "memory, MB"), ("home_mb", "disk, MB"), ("open_files", "open files")):
        machine.plot(table.index, table[column], label=name)
    machine.set(yscale="log", xlabel="night")
    for axes in (footage, quality, machine):
        axes.vlines(table.index[table.was_killed], *axes.get_ylim(), color="#bbb", linestyle=":", zorder=0)
        axes.legend(fontsize="small")
    figure.suptitle("A month of nightly retraining (dotted: the process was killed)")
    figure.savefig(target)


def main(arguments: list[str] | None = None) -> None:
    """Simulate a month, print the decisions, and plot them."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks month", description=main.__doc__)
    parser.add_argument("--nights", type=int, default=30)
    parser.add_argument("--seed", type=int, default=0, help="selects the scenes and the stages that are killed")
    parser.add_argument("--experiment", default=EXPERIMENT, help="preset; the demo's is scaled down")
    parser.add_argument("--folder", type=Path, help="folder for all files; default: a temporary one")
    parser.add_argument("--plot", type=Path, default=Path("month.png"))
    options = parser.parse_args(arguments or [])
    with tempfile.TemporaryDirectory() as temporary:
        folder = (options.folder or Path(temporary)).resolve()
        overrides = OVERRIDES if options.experiment == EXPERIMENT else ()
        rows = simulate(folder, plan_nights(options.nights, options.seed), options.experiment, overrides)
        scores = score_versions(folder, Settings(home=folder / "home"), options.seed)
    table = tabulate(rows, scores)
    for night in table[table.challenger.notna()].itertuples():
        print(
            f"night {night.Index:2d}: {night.outcome:8s} J {night.challenger_j:.1f}, champion {night.champion_j:.1f}, "
            f"difference +-{night.error:.1f}, on held-out footage; {night.reason}"
        )
    draw(table, options.plot)
    if wrong := misjudged(table):
        sys.exit(f"misjudged in the nights {wrong}")


if __name__ == "__main__":
    main(sys.argv[1:])
