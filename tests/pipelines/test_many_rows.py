"""The flow returns the rows of all clips, and publishes a table of at most a thousand."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from pipelines.segment import segment_footage

ROWS = [{"clip": str(number), "status": "done" if number < 1200 else "rejected: corrupt"} for number in range(1203)]
pytestmark = pytest.mark.usefixtures("prefect_server")


def test_a_caller_gets_all_and_the_table_begins_with_what_was_rejected(monkeypatch):
    monkeypatch.setattr(
        "pipelines.segment.write_masks", lambda *_: {"clips": ROWS, "page": "index.html", "num_rejected": 3}
    )
    with patch("pipelines.segment.publish_table") as published:
        assert segment_footage(["videos"])["clips"] == ROWS
    assert published.call_args.args[0] == ROWS[1200:] + ROWS[:997]
    assert "all 1203 clips" in published.call_args.kwargs["description"]
