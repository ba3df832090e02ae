from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.million_videos import simulate
from tasks.base.options import IngestPolicy

pytestmark = pytest.mark.slow


def test_many_batches_are_all_there_in_the_end(tmp_path: Path) -> None:
    taken = simulate(
        300, 0, tmp_path, IngestPolicy(batch_videos=10)
    )  # raises unless each video was ingested or rejected once
    assert taken["commits"] == 30
