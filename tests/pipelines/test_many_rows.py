"""The rows of thousands of clips: who calls the flow gets all, and a deployment's run keeps them out of memory."""

from __future__ import annotations

from unittest.mock import patch

import pytest
from prefect import get_client
from prefect.flow_engine import run_flow

from pipelines.segment import segment_footage
from tasks.storage import spooled

ROWS = [{"clip": str(number), "status": "done" if number < 1200 else "rejected: corrupt"} for number in range(1203)]
pytestmark = pytest.mark.usefixtures("prefect_server")


@pytest.fixture
def spool(monkeypatch):
    rows = spooled(ROWS)
    monkeypatch.setattr("pipelines.segment.write_masks", lambda *_: {"clips": rows, "page": "index.html"})
    return rows


def test_a_caller_gets_all_and_the_table_begins_with_what_was_rejected(spool):
    with patch("pipelines.segment.publish_table") as published:
        assert segment_footage(["videos"])["clips"] == ROWS
    assert published.call_args.args[0] == ROWS[1200:] + ROWS[:997]
    assert "all 1203 clips" in published.call_args.kwargs["description"]


@pytest.mark.parametrize("is_kept", [False, True])
def test_a_deployment_reads_them_only_to_keep_its_result(spool, is_kept):
    with get_client(sync_client=True) as client:
        deployment = client.create_deployment(client.create_flow(segment_footage), name="many-rows")
        run = client.create_flow_run_from_deployment(deployment)
        flow = segment_footage.with_options(persist_result=True) if is_kept else segment_footage
        with patch.object(type(spool), "__reduce__") as pickled:
            rows = run_flow(flow, flow_run=run, parameters={"inputs": ["videos"]})["clips"]
        client.delete_deployment(deployment)
    assert rows == ROWS if is_kept else rows is spool
    assert not pickled.called
