"""Scores of result folders, against masks whose overlap is known."""

from __future__ import annotations

import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest

from tasks.evaluation.objects import score_rendered_results
from tasks.synthetic.footage import render_footage


def test_one_perfect_clip_and_one_empty_clip_score_a_half(tmp_path: Path) -> None:
    clips = render_footage(tmp_path / "rendered", num_clips=2, num_frames=5, size=(72, 128), is_hard=True)
    results = shutil.copytree(tmp_path / "rendered/truth", tmp_path / "results")
    for file in (results / clips[1].name).glob("masks/*.png"):
        cv2.imwrite(str(file), np.zeros((72, 128), np.uint8))
    assert score_rendered_results(results, tmp_path / "rendered", [clip.name for clip in clips]) == pytest.approx(0.5)
