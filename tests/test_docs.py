"""The generated reference is current, and the examples of the method page run."""

from __future__ import annotations

import re
import runpy
from dataclasses import replace

import numpy as np

from model.video import presets
from tests.architecture import ROOT
from tests.model.video.support import predictor_of
from tests.tasks.support.moving_square import HEIGHT, square_clip


def test_the_api_reference_is_current() -> None:
    generator = runpy.run_path(str(ROOT / "docs/api.py"))
    assert generator["render"]() == generator["PAGE"].read_text(), "run python docs/api.py"


def test_the_example_stage_works_as_described(tmp_path) -> None:
    *_, example = re.findall(r"```python\n(.*?)```", (ROOT / "docs/how-it-works.md").read_text(), re.DOTALL)
    (tmp_path / "horizon.py").write_text(example)
    stage = replace(runpy.run_path(str(tmp_path / "horizon.py"))["Horizon"](), fraction=0.5)
    first, last = presets.TRAINED_METHOD.stages
    frames, masks = square_clip(4)
    for found, mask in zip(predictor_of(stages=(first, stage, last)).predict(frames), masks, strict=True):
        mask[: HEIGHT // 2] = False
        assert np.array_equal(found.mask, mask)
