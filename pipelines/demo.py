"""``make demo``: render hard footage, train on it without labels, and score unseen clips before and after.

Everything is written to one folder. Finished steps are skipped, so a second run resumes the first.
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

from pipelines.interrupt import interruptible
from pipelines.runtime import ConsoleProgress, default_preset, load_settings, prepare_environment
from pipelines.runtime.servers import MLFLOW_PORT, mlflow_command
from tasks.errors import WeightsError
from tasks.footage.rendering import render_footage
from tasks.ingest_options import RecipeRequest
from tasks.settings import Settings
from tasks.storage import location
from tasks.visualisation.pages import percent, render

PRESET = "gwm"
WITHOUT_DINOV2 = "demo"
MODEL = "demo"
NUM_FRAMES = 26  # per training clip: keyframes to train on, and one to judge on
CLEARED_VARIABLES = ("GWM_MLFLOW_TRACKING_URI", "GWM_RUNS_URI", "PREFECT_API_URL", "PREFECT_HOME")
"""Variables that would send the demo's records to other servers and folders."""
Result = TypeVar("Result")

_NUM_TRAINING = 3
_NUM_UNSEEN = 2
_NUM_UNSEEN_FRAMES = 17  # three keyframes
_HARD = (
    "This footage was chosen to be hard: it is rendered, its camera pans, and its distant fish have nearly the colour "
    "of the water. On people and cars the default pipeline is good already, and training gains far less."
)
_EASY = "DINOv2 is unavailable, so a small U-Net trains on easy rendered clips. It will not beat the default pipeline."


class _Page:
    """``index.html`` of the demo, which is written again as each step starts."""

    def __init__(self, folder: Path, footage: str) -> None:
        self.file = folder / "index.html"
        self._values: dict[str, object] = {"footage": footage, "num_unseen": _NUM_UNSEEN}
        self._values |= dict.fromkeys(("clip", "film_before", "j_before", "film_after", "j_after", "verdict"))

    def link(self, file: Path | str) -> str:
        return os.path.relpath(file, self.file.parent)

    def show(self, step: str | None, **values: object) -> None:
        self._values |= values
        html = render("demo.html", title="What training without labels gains", step=step, **self._values)
        location(self.file).write_bytes(html.encode())

    def step(self, name: str, work: Callable[[], Result]) -> Result:
        started = time.monotonic()
        _say(f"\n== {name}")
        self.show(f"Step {name}")
        result = work()
        _say(f"   done in {time.monotonic() - started:.0f} s")
        return result


def run_demo(folder: Path, seed: int = 0) -> None:
    """Run every step in ``folder`` and print the result. Another ``seed`` renders other footage."""
    started = time.monotonic()
    settings = isolate_in(folder)
    preset = _choose_preset(settings)
    is_hard = preset == PRESET
    footage = _HARD if is_hard else _EASY
    _say(footage)
    page = _Page(folder, footage)
    rendered = folder / "rendered"
    clips = page.step("1/6 render footage", lambda: _render(rendered, seed, is_hard))
    training = [str(each) for each in clips[:_NUM_TRAINING]]
    unseen = clips[_NUM_TRAINING:]
    names = [each.stem for each in unseen]
    shown = unseen[0]
    page.show("Starting", clip=page.link(shown))
    _say(f"   to watch the demo, open {page.file}")
    # Prefect reads its environment on import, so the flows are imported only now.
    from pipelines.evaluate import evaluate_model
    from pipelines.ingest import ingest_footage
    from pipelines.segment import segment_footage
    from pipelines.train import train_gwm
    from tasks.compute.cluster import ray_session
    from tasks.evaluation import score_rendered_results

    instant = folder / "instant"
    page.step("2/6 segment without training", lambda: segment_footage(list(map(str, unseen)), out=str(instant)))
    j_before = score_rendered_results(instant, rendered, names)
    page.show("Starting Ray", film_before=page.link(instant / shown.stem / "overlay.mp4"), j_before=j_before)
    recipe = RecipeRequest(keyframes=True, gaps="2") if is_hard else RecipeRequest()
    dataset = str(folder / "dataset")
    with ray_session(settings):  # one local Ray for both steps; each would start its own otherwise
        page.step("3/6 ingest", lambda: ingest_footage(training, dataset, recipe))
        trained = page.step("4/6 train, and compare", lambda: train_gwm(dataset, preset, register_as=MODEL))
    model = trained["registered"]
    files = (str(folder / "scores.json"), str(folder / "report"))
    scores = page.step("5/6 evaluate", lambda: evaluate_model(model, "rendered", str(rendered), names, *files))
    masks = folder / "masks"
    page.step("6/6 segment with the model", lambda: segment_footage([str(shown)], model, str(masks)))
    page.show(
        None,
        film_after=page.link(masks / shown.stem / "overlay.mp4"),
        j_after=scores["headline"],
        report=page.link(scores["page"]),
        verdict=trained["verdict"],
        training=page.link(trained["page"]),
        **_next_commands(settings),
    )
    _say(
        f"\nJ on {_NUM_UNSEEN} clips that were not trained on: {percent(j_before)} before training, "
        f"{percent(scores['headline'])} after.\n"
        f"The promotion gate, which sees no labels, says: {trained['verdict']}.\n\n"
        f"Done in {(time.monotonic() - started) / 60:.1f} minutes. Open {page.file}"
    )


def _choose_preset(settings: Settings) -> str:
    """Return the default training, or switch DINOv2 off for this demo if it can not be downloaded."""
    try:
        return PRESET if default_preset(settings) == PRESET else WITHOUT_DINOV2
    except WeightsError:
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


def _render(folder: Path, seed: int, is_hard: bool) -> list[Path]:
    """Return the videos of the training clips, and then those of the unseen ones."""
    draw = partial(render_footage, folder, seed=seed, is_hard=is_hard)
    with ConsoleProgress("training clips") as progress:
        clips = draw(num_clips=_NUM_TRAINING, num_frames=NUM_FRAMES, on_progress=progress)
    with ConsoleProgress("unseen clips") as progress:
        clips += draw(num_clips=_NUM_UNSEEN, num_frames=_NUM_UNSEEN_FRAMES, first_clip=len(clips), on_progress=progress)
    return [clip.video for clip in clips]


def _next_commands(settings: Settings) -> dict[str, str]:
    return {
        "gwm": shlex.quote(str(Path(sys.executable).with_name("gwm"))),
        "mlflow": shlex.join([str(Path(sys.executable).with_name("mlflow")), *mlflow_command(settings)[3:]]),
        "mlflow_address": f"http://127.0.0.1:{MLFLOW_PORT}",
    }


def _say(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    with interruptible():
        run_demo(Path(sys.argv[1] if len(sys.argv) > 1 else ".demo").resolve(), *map(int, sys.argv[2:3]))
