"""``make demo``: render hard footage, train on it without labels, and segment unseen clips before and after.

Everything is written to one folder. Finished steps are skipped, so a second run resumes the first.
"""

from __future__ import annotations

import json
import os
import shlex
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple, TypeVar

import typer

from pipelines.interrupt import interruptible
from pipelines.runtime.environment import default_preset, load_settings, prepare_environment
from pipelines.runtime.password import password_file
from pipelines.runtime.progress import ConsoleProgress
from pipelines.runtime.servers import MLFLOW_PORT, mlflow_command
from tasks.base.errors import WeightsError
from tasks.base.options import RecipeRequest
from tasks.base.settings import Settings
from tasks.storage.location import location
from tasks.synthetic.footage import render_footage
from tasks.visualisation.pages import percent, render

PRESET = "gwm"
WITHOUT_DINOV2 = "demo"
MODEL = "demo"
NUM_FRAMES = 33  # per clip
CLEARED_VARIABLES = ("GWM_MLFLOW_TRACKING_URI", "GWM_RUNS_URI", "PREFECT_API_URL", "PREFECT_HOME")
"""Variables that would send the demo's records to other servers and folders."""
Result = TypeVar("Result")

_NUM_TRAINING = 1
_NUM_EASY_TRAINING = 3
_NUM_UNSEEN = 2
_NUM_STEPS = 80  # of each model; the presets have more than one second of footage needs
_HARD = (
    "This footage was chosen to be hard: it is rendered, and most of its fish only drift, so that the default pipeline "
    "takes them for background. On a few objects that move clearly, that pipeline is good already."
)
_EASY = "DINOv2 is unavailable, so a small U-Net trains on easy rendered clips. It will not beat the default pipeline."


class _Measured(NamedTuple):
    """The results of the unseen clips."""

    film: str
    """The link to the first overlay."""
    j: float
    frames_per_second: float


class _Page:
    """``index.html`` of the demo, which is written again as each step starts."""

    def __init__(self, folder: Path, footage: str) -> None:
        self.file = folder / "index.html"
        self._values: dict[str, object] = {"footage": footage, "num_unseen": _NUM_UNSEEN}
        self._values |= dict.fromkeys(("clip", "before", "after", "verdict"))

    def link(self, file: Path | str) -> str:
        return os.path.relpath(file, self.file.parent)

    def measure(self, results: Path, rendered: Path, names: list[str]) -> _Measured:
        """The time is that of the clips themselves, from decoding to the written files."""
        from tasks.evaluation.objects import score_rendered_results
        from tasks.segmentation.results.result_folder import RESULT_FILE

        records = [json.loads((results / name / RESULT_FILE).read_bytes()) for name in names]
        speed = sum(each["num_frames"] for each in records) / sum(each["seconds"] for each in records)
        film = self.link(results / names[0] / "overlay.mp4")
        return _Measured(film, score_rendered_results(results, rendered, names), speed)

    def show(self, step: str | None, **values: object) -> None:
        self._values |= values
        html = render("demo.html", title="What training without labels gains", step=step, **self._values)
        location(self.file).write_bytes(html.encode())

    def step(self, name: str, work: Callable[[], Result]) -> Result:
        started = time.monotonic()
        typer.echo(f"\n== {name}")
        self.show(f"Step {name}")
        result = work()
        typer.echo(f"   done in {time.monotonic() - started:.0f} s")
        return result


def run_demo(folder: Path, seed: int = 0) -> None:
    """Run every step in ``folder`` and print the result. Another ``seed`` renders other footage."""
    started = time.monotonic()
    settings = isolate_in(folder)
    is_hard = _has_dinov2(settings)
    footage = _HARD if is_hard else _EASY
    typer.echo(footage)
    page = _Page(folder, footage)
    rendered = folder / "rendered"
    clips = page.step("1/6 render footage", lambda: _render(rendered, seed, is_hard))
    training = [str(each) for each in clips[:-_NUM_UNSEEN]]
    unseen = [str(each) for each in clips[-_NUM_UNSEEN:]]
    names = [Path(each).stem for each in unseen]
    page.show("Starting", clip=page.link(unseen[0]))
    typer.echo(f"   to watch the demo, open {page.file}")
    # Prefect reads its environment on import, so the flows are imported only now.
    from pipelines.evaluate import evaluate_model
    from pipelines.ingest import ingest_footage
    from pipelines.segment import segment_footage
    from pipelines.train import train_gwm

    instant = folder / "instant"
    page.step("2/6 segment without training", lambda: segment_footage(unseen, out=str(instant)))
    before = page.measure(instant, rendered, names)
    page.show("Starting", before=before)
    recipe = RecipeRequest(keyframes=True, gaps="2") if is_hard else RecipeRequest()
    dataset = str(folder / "dataset")
    page.step("3/6 ingest", lambda: ingest_footage(training, dataset, recipe))
    preset = None if is_hard else WITHOUT_DINOV2
    overrides = [f"optimisation.num_steps={_NUM_STEPS}"] if is_hard else []
    train = partial(train_gwm, dataset, preset, overrides=overrides, register_as=MODEL)
    trained = page.step("4/6 train, and compare", train)
    model = trained["registered"]
    files = (str(folder / "scores.json"), str(folder / "report"))
    scores = page.step("5/6 evaluate", lambda: evaluate_model(model, "rendered", str(rendered), names, *files))
    masks = folder / "masks"
    page.step("6/6 segment with the model", lambda: segment_footage(unseen, model, str(masks)))
    after = page.measure(masks, rendered, names)
    pages = {"report": page.link(scores["page"]), "training": page.link(trained["page"])}
    page.show(None, after=after, verdict=trained["verdict"], **pages, **_next_commands(settings))
    typer.echo(
        f"\nOn {_NUM_UNSEEN} clips that were not trained on:\n"
        f"  J         {percent(before.j)} before training, {percent(after.j)} after\n"
        f"  frames/s  {before.frames_per_second:4.1f} before training, {after.frames_per_second:4.1f} after\n"
        f"The promotion gate, which sees no labels, says: {trained['verdict']}.\n\n"
        f"Done in {(time.monotonic() - started) / 60:.1f} minutes. Open {page.file}"
    )


def _has_dinov2(settings: Settings) -> bool:
    """Return whether the default training can run; switch DINOv2 off for this demo if it can not be downloaded."""
    try:
        return default_preset(settings) == PRESET
    except WeightsError:
        os.environ["GWM_FEATURES"] = "none"
        return False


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
    count = _NUM_UNSEEN + (_NUM_TRAINING if is_hard else _NUM_EASY_TRAINING)
    with ConsoleProgress("render") as progress:
        clips = render_footage(
            folder, num_clips=count, num_frames=NUM_FRAMES, seed=seed, is_hard=is_hard, on_progress=progress
        )
    return [clip.video for clip in clips]


def _next_commands(settings: Settings) -> dict[str, str]:
    return {
        "gwm": shlex.quote(str(Path(sys.executable).with_name("gwm"))),
        "mlflow": shlex.join(["env", f"GWM_HOME={settings.home_path}", *mlflow_command(settings)]),
        "mlflow_address": f"http://127.0.0.1:{MLFLOW_PORT} (user gwm; the password is in {password_file(settings)})",
    }


if __name__ == "__main__":
    with interruptible():
        run_demo(Path(sys.argv[1] if len(sys.argv) > 1 else ".demo").resolve(), *map(int, sys.argv[2:3]))
