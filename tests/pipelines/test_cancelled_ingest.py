"""An ingest that is cancelled as a Prefect worker does it: by a signal to the process of the flow run."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from prefect.client.orchestration import get_client
from prefect.settings import PREFECT_API_URL

from pipelines.ingest import ingest_footage
from tasks.dataset.catalog import open_dataset
from tests.architecture import ROOT
from tests.startup import python_path
from tests.tasks.support.small_footage import write_clip

NUM_CLIPS = 3
FLOW_RUN = """
import sys, time
from pipelines.ingest import ingest_footage
from tasks.ingest.publisher import Publisher
from tasks.base.options import IngestPolicy

def stop_after_the_first_batch(publisher, publish=Publisher.publish):
    publish(publisher)
    print("published", flush=True)
    time.sleep(3600)

Publisher.publish = stop_after_the_first_batch
ingest_footage([sys.argv[1]], sys.argv[2], policy=IngestPolicy(batch_videos=1))
"""


@pytest.mark.slow
@pytest.mark.usefixtures("prefect_server")
def test_a_cancelled_ingest_keeps_published_videos_and_the_next_run_does_the_rest(tmp_path: Path) -> None:
    footage = tmp_path / "footage"
    dataset = str(tmp_path / "dataset")
    for index in range(NUM_CLIPS):
        write_clip(footage / f"clip{index}", 3, index)
    environment = {**os.environ, "PYTHONPATH": python_path(ROOT), "PREFECT_API_URL": str(PREFECT_API_URL.value())}
    command = [sys.executable, "-c", FLOW_RUN, str(footage), dataset]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == b"published\n"
        process.send_signal(signal.SIGTERM)
    assert process.returncode != 0
    with get_client(sync_client=True) as client:
        state = max(client.read_flow_runs(), key=lambda run: run.created).state
    assert state.is_crashed() or state.is_cancelled(), state

    assert len(open_dataset(dataset).videos) == 1
    summary = ingest_footage([str(footage)], dataset)
    assert (summary["num_ingested"], summary["num_skipped"]) == (NUM_CLIPS - 1, 1)
    assert [video.num_frames for video in open_dataset(dataset).videos] == [3] * NUM_CLIPS
