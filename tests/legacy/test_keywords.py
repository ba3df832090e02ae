"""Renamed and removed keywords, on the project's own aliases."""

from __future__ import annotations

import pickle
from dataclasses import replace

import numpy as np
import pytest

from model.video import FlowConfig
from model.video.cues import pauses
from tasks.segmentation import Findings


def test_findings_have_their_change_under_both_names() -> None:
    findings = Findings(median_change=2.0)
    assert findings == Findings(change=2.0) == Findings([], findings.removed, 2.0)
    findings.median_change = 3.0
    assert (findings.change, findings.median_change) == (3.0, 3.0)
    with pytest.raises(TypeError, match="got change and its former name median_change: pass only change"):
        Findings(change=1.0, median_change=2.0)


def test_a_function_takes_its_former_keywords() -> None:
    from tasks.frame_images import resize_image

    image = np.arange(48, dtype=np.uint8).reshape(4, 4, 3) * 4
    expected = image.reshape(2, 2, 2, 2, 3).mean((1, 3))
    assert np.array_equal(resize_image(image=image, size=(2, 2)), expected)
    assert pickle.loads(pickle.dumps(resize_image)) is resize_image


def test_frames_become_seconds_in_a_subclass_that_can_be_copied_and_pickled() -> None:
    from model.video.stages.pause_filling import PauseFilling

    settings = PauseFilling(max_frames=48)
    assert isinstance(settings, pauses.PauseFilling)
    assert replace(settings, leaving_speed=1.0).max_seconds == 2.0
    assert pickle.loads(pickle.dumps(settings)) == settings
    with pytest.raises(TypeError, match="max_frames"):
        pauses.PauseFilling(max_frames=48)


def test_a_removed_setting_is_ignored_with_a_warning() -> None:
    from tasks.config import OptimisationConfig

    with pytest.warns(DeprecationWarning, match="compile of OptimisationConfig has no effect any more"):
        assert OptimisationConfig(num_steps=7, compile=True).num_steps == 7
    with pytest.warns(DeprecationWarning, match="batch_size of FlowConfig"):
        assert FlowConfig(stride=3, batch_size=2).stride_for(100, 24.0) == 3
