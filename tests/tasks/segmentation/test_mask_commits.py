from __future__ import annotations

import threading

import pytest

from tasks.base.errors import DatasetError
from tasks.segmentation.dataset import MaskCommitter


def test_a_slow_commit_blocks_no_clip_and_a_failed_one_loses_none(monkeypatch):
    may_end = threading.Event()
    batches = []

    def publish(uri, batch):
        batches.append(batch)
        assert may_end.wait(60)
        if len(batches) == 1:
            raise DatasetError("refused")

    monkeypatch.setattr("tasks.segmentation.dataset.publish_masks", publish)
    commits = MaskCommitter("dataset", 0.0)
    for clip in range(5):
        commits.add(clip)
    may_end.set()
    with pytest.raises(DatasetError, match="refused"):
        commits.flush()
    commits.flush()
    assert batches[1:] == [[0, 1, 2, 3, 4]]
