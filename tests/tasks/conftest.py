"""What several tests of scoring and segmenting start from."""

from __future__ import annotations

from pathlib import Path

import pytest

from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.types import Benchmark
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.tiny_models import saved_model


@pytest.fixture
def benchmark_of_two(tmp_path: Path) -> Benchmark:
    """Two clips of a moving square in the layout of DAVIS2016."""
    clips = {"dog": square_clip(6), "libby": square_clip(5, seed=1)}
    return open_benchmark("davis16", str(write_davis(tmp_path / "davis", clips)))


@pytest.fixture
def model_uri(tmp_path: Path) -> str:
    """A tiny saved model."""
    return saved_model(tmp_path / "model")
