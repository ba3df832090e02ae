"""An ingest of footage that looks different, and the event that tells so."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import cv2
import pytest
from prefect.client.orchestration import get_client

from pipelines.ingest import ingest_footage
from tests.tasks.support.small_footage import write_clip

NUM_CLIPS = 8
EVENT_SECONDS = 60.0  # Prefect's server writes events down every few seconds


def events_about(resource: str) -> list[dict[str, Any]]:
    """Return the events about a resource, as soon as there are any."""
    deadline = time.monotonic() + EVENT_SECONDS
    with get_client(sync_client=True) as client:
        while time.monotonic() < deadline:
            query = {"filter": {"resource": {"id": [resource]}}}
            found: list[dict[str, Any]] = client._client.post("/events/filter", json=query).json()["events"]
            if found:
                return found
            time.sleep(0.5)
    return []


@pytest.mark.usefixtures("prefect_server")
def test_darker_footage_recommends_retraining(tmp_path: Path) -> None:
    footage = tmp_path / "footage"
    dataset = str(tmp_path / "dataset")
    for seed in range(NUM_CLIPS):
        write_clip(footage / f"day{seed}", 2, seed)
    assert ingest_footage([str(footage)], dataset)["drift"] is None  # there is nothing to compare with
    for seed in range(NUM_CLIPS, 2 * NUM_CLIPS):
        for file in write_clip(footage / f"night{seed}", 2, seed).iterdir():
            cv2.imwrite(str(file), cv2.imread(str(file)) // 3)
    drift = ingest_footage([str(footage)], dataset)["drift"]
    assert drift["has_drifted"]
    assert drift["sentence"].startswith("frames are darker: median 4")
    assert Path(drift["page"]).is_file()
    (event,) = events_about(f"footage.{dataset}")
    assert event["event"] == "footage.drifted"
    assert (event["payload"]["sentence"], event["payload"]["dataset"]) == (drift["sentence"], dataset)
    assert event["payload"]["recommendation"] == "retrain-on-new-footage"
