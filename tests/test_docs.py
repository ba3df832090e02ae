"""The generated reference is current, and the examples for contributors run."""

from __future__ import annotations

import re
import runpy

import numpy as np
from typer.main import get_command

import gwm
from model.video.predictor import VideoPredictor
from pipelines.cli import app
from tests.architecture import LAYERS, ROOT, tracked_files
from tests.model.video.support import networks_of
from tests.tasks.support.moving_square import square_clip


def test_the_generated_pages_are_current() -> None:
    for page, text in runpy.run_path(str(ROOT / "docs/api.py"))["pages"]().items():
        assert page.read_text() == text, "run python docs/api.py"


def test_the_api_page_has_every_public_name_and_no_private_field() -> None:
    page = (ROOT / "docs/api.md").read_text()
    assert set(re.findall(r"^## (\w+)", page, re.MULTILINE)) == set(gwm.__all__)
    assert "| `_" not in page


def test_the_settings_page_has_every_variable_of_the_source() -> None:
    paths = [path for path in tracked_files() if path.relative_to(ROOT).parts[0] in (*LAYERS, "infra")]
    source = "".join(path.read_text() for path in paths if path.suffix in ("", ".py", ".yaml", ".sh"))
    constants = set(re.findall(r"^(GWM_\w+)(?::.*)? = ", source, re.MULTILINE))
    used = set(re.findall(r"\bGWM_[A-Z0-9_]*[A-Z0-9]\b", source)) - constants
    assert {"GWM_HOME", "GWM_FOOTAGE", "GWM_PASSWORD"} <= used
    assert used <= set(re.findall(r"^\| `(\w+)`", (ROOT / "docs/settings.md").read_text(), re.MULTILINE))


def test_the_imports_of_the_examples_work() -> None:
    text = (ROOT / "docs/development.md").read_text()
    imports = re.findall(r"^from (?:model|tasks)\b.*", text, re.MULTILINE)
    assert len(imports) > 5
    exec("\n".join(imports), {})


def test_the_example_pipeline_works_as_described(tmp_path) -> None:
    *_, example = re.findall(r"```python\n(.*?)```", (ROOT / "docs/development.md").read_text(), re.DOTALL)
    (tmp_path / "example.py").write_text(example)
    masks = np.stack(square_clip(4)[1])
    frames = list(np.uint8(255) * masks[..., None].repeat(3, 3))
    predictor = VideoPredictor(runpy.run_path(str(tmp_path / "example.py"))["config"], networks_of())
    assert np.array_equal([each.ids for each in predictor.predict(frames)], masks)


def test_the_guides_name_only_commands_and_options_that_the_help_shows() -> None:
    commands = get_command(app).commands
    pages = [ROOT / "README.md", ROOT / "infra/README.md", *(ROOT / "docs").glob("*.md")]
    text = "\n".join(page.read_text() for page in pages)
    calls = re.findall(r"(?:^|`|\$ )gwm ([a-z][a-z-]+)([^`#|\n]*)", text, re.MULTILINE)
    assert len(calls) > 100
    unknown = set()
    for name, arguments in calls:
        shown = {
            option for each in commands[name].params if not each.hidden for option in (*each.opts, *each.secondary_opts)
        }
        unknown |= {(name, option) for option in re.findall(r" (--[\w-]+)", arguments) if option not in shown}
    assert not unknown
