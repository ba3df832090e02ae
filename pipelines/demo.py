"""``make demo``: render footage, ingest it, train, evaluate and segment, on a fresh machine.

Everything is written to one folder. Finished steps are skipped, so a second run resumes the first.
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from pipelines.interrupt import interruptible
from pipelines.runtime import ConsoleProgress, default_preset, load_settings, prepare_environment
from pipelines.runtime.servers import MLFLOW_PORT, mlflow_command
from tasks.errors import WeightsError
from tasks.footage.rendering import render_footage
from tasks.ingest_options import RecipeRequest
from tasks.settings import Settings

PRESET = "gwm"
WITHOUT_DINOV2 = "demo"
MODEL = "demo"
NUM_FRAMES = 28  # per clip: three keyframes to train on, and one to judge on
CLEARED_VARIABLES = ("GWM_MLFLOW_TRACKING_URI", "GWM_RUNS_URI", "PREFECT_API_URL", "PREFECT_HOME")
"""Variables that would send the demo's records to other servers and folders."""
Result = TypeVar("Result")


def run_demo(folder: Path) -> None:
    """Run every step in ``folder`` and print where the results are."""
    settings = isolate_in(folder)
    # Prefect reads its environment on import, so the flows are imported only now.
    from pipelines.evaluate import evaluate_model
    from pipelines.ingest import ingest_footage
    from pipelines.segment import segment_footage
    from pipelines.train import train_gwm
    from tasks.compute.cluster import ray_session

    report = folder / "report"
    masks = folder / "masks"
    footage = folder / "rendered"
    started = time.monotonic()
    clips = _step("1/6 render footage", lambda: _render(footage))
    instant = str(folder / "instant")
    _step("2/6 segment with the default pipeline", lambda: segment_footage([str(clips[-1])], out=instant, quick=True))
    preset = _choose_preset(settings)
    recipe = RecipeRequest(keyframes=True, gaps="2") if preset == PRESET else RecipeRequest()
    with ray_session(settings):  # one local Ray for all steps; each would start its own otherwise
        dataset = str(folder / "dataset")
        _step("3/6 ingest", lambda: ingest_footage([str(footage / "footage")], dataset, recipe))
        trained = _step("4/6 train", lambda: train_gwm(dataset, preset, register_as=MODEL))
        model = trained["registered"]
        scores = _step(
            "5/6 evaluate",
            lambda: evaluate_model(
                model, "rendered", str(footage), json_file=str(folder / "scores.json"), report=str(report)
            ),
        )
    _step("6/6 segment", lambda: segment_footage([str(clips[0])], model, str(masks)))
    _say(f"\nThe promotion gate, which sees no labels, says: {trained['verdict']}.")
    _say("Expect no gain here: these simple clips are segmented well without training.")
    _print_results(folder, clips[0].stem, scores, trained["page"], settings, time.monotonic() - started)


def _choose_preset(settings: Settings) -> str:
    """Return the default training, or switch DINOv2 off for this demo if it can not be downloaded."""
    try:
        return PRESET if default_preset(settings) == PRESET else WITHOUT_DINOV2
    except WeightsError:
        _say(f"DINOv2 is unavailable, so the demo trains {WITHOUT_DINOV2}")
        os.environ["GWM_FEATURES"] = "none"
        return WITHOUT_DINOV2


def isolate_in(folder: Path) -> Settings:
    """Keep MLflow, Prefect and checkpoints of the demo inside its folder, whatever the environment says."""
    folder.mkdir(parents=True, exist_ok=True)
    for name in CLEARED_VARIABLES:
        os.environ.pop(name, None)
    os.environ["GWM_WEIGHTS_DIR"] = str(load_settings().weights_path)  # downloads also serve later commands
    os.environ["GWM_HOME"] = str(folder / "home")
    settings = load_settings()
    prepare_environment(settings)
    return settings


def _render(footage: Path) -> list[Path]:
    with ConsoleProgress("render") as progress:
        clips = render_footage(footage, num_frames=NUM_FRAMES, on_progress=progress)
    return [clip.video for clip in clips]


def _step(name: str, work: Callable[[], Result]) -> Result:
    started = time.monotonic()
    _say(f"\n== {name}")
    result = work()
    _say(f"   done in {time.monotonic() - started:.0f} s")
    return result


def _print_results(
    folder: Path, clip: str, scores: dict[str, Any], page: str, settings: Settings, seconds: float
) -> None:
    command = [str(Path(sys.executable).with_name("mlflow")), *mlflow_command(settings)[3:]]
    _say(
        f"\nlabel-free J {scores['headline']:.3f} on the rendered clips, {seconds / 60:.1f} minutes in all\n\n"
        f"training {page}\n"
        f"report   {scores['page']}\n"
        f"overlay  {folder / 'masks' / clip / 'overlay.mp4'}\n"
        f"masks    {folder / 'masks' / 'index.html'}\n"
        f"instant  {folder / 'instant' / 'index.html'}\n"
        f"MLflow   {shlex.join(command)}\n"
        f"         and open http://127.0.0.1:{MLFLOW_PORT}\n\n"
        f"your own video: {Path(sys.executable).with_name('gwm')} segment holiday.mp4\n"
        "your own model: docs/tutorial.md"
    )


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    with interruptible():
        run_demo(Path(sys.argv[1] if len(sys.argv) > 1 else ".demo").resolve())
