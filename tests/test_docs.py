"""The generated reference is current, and the examples of the method page run."""

from __future__ import annotations

import re
import runpy
from dataclasses import replace

import numpy as np

from model.video import presets
from tests.architecture import LAYERS, ROOT, tracked_files
from tests.model.video.support import predictor_of
from tests.tasks.support.moving_square import HEIGHT, square_clip


def test_the_generated_pages_are_current() -> None:
    for page, text in runpy.run_path(str(ROOT / "docs/api.py"))["pages"]().items():
        assert page.read_text() == text, "run python docs/api.py"


def test_the_api_page_has_every_stage_and_no_private_field() -> None:
    page = (ROOT / "docs/api.md").read_text()
    source = "".join(path.read_text() for path in (ROOT / "model/video/stages").glob("*.py"))
    names = {*re.findall(r"^class ([A-Z]\w+)\(Stage\)", source, re.MULTILINE), "StudentSegmentation", "FrameSkipping"}
    assert names <= set(re.findall(r"^### (\w+)", page, re.MULTILINE))
    assert "| `_" not in page


def test_the_settings_page_has_every_variable_of_the_source() -> None:
    paths = [path for path in tracked_files() if path.relative_to(ROOT).parts[0] in (*LAYERS, "infra")]
    source = "".join(path.read_text() for path in paths if path.suffix in ("", ".py", ".yaml", ".sh"))
    constants = set(re.findall(r"^(GWM_\w+)(?::.*)? = ", source, re.MULTILINE))
    used = set(re.findall(r"\bGWM_[A-Z0-9_]*[A-Z0-9]\b", source)) - constants
    assert {"GWM_HOME", "GWM_FOOTAGE", "GWM_RAY_TOKEN_FILE"} <= used
    assert used <= set(re.findall(r"^\| `(\w+)`", (ROOT / "docs/settings.md").read_text(), re.MULTILINE))


def test_the_example_stage_works_as_described(tmp_path) -> None:
    *_, example = re.findall(r"```python\n(.*?)```", (ROOT / "docs/how-it-works.md").read_text(), re.DOTALL)
    (tmp_path / "horizon.py").write_text(example)
    stage = replace(runpy.run_path(str(tmp_path / "horizon.py"))["Horizon"](), fraction=0.5)
    first, last = presets.TRAINED_METHOD.stages
    frames, masks = square_clip(4)
    for found, mask in zip(predictor_of(stages=(first, stage, last)).predict(frames), masks, strict=True):
        mask[: HEIGHT // 2] = False
        assert np.array_equal(found.mask, mask)
