"""New footage gets masks: an ingest tells of it, and the flow segments what has none."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import gwm
from pipelines.commands.data import segment_dataset
from pipelines.ingest import ingest_footage
from pipelines.segment_dataset import segment_stored
from tests.pipelines.test_drift import events_about
from tests.tasks.support.small_footage import write_clip


@pytest.mark.usefixtures("prefect_server")
def test_each_ingest_tells_of_its_footage_which_then_gets_masks(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    footage = tmp_path / "footage"
    dataset = str(tmp_path / "dataset")
    assert segment_stored(dataset, quick=True, allow_empty=True)["num_made"] == 0
    write_clip(footage / "fox", 4, 1)
    ingest_footage([str(footage)], dataset)
    (event,) = events_about(f"dataset.{dataset}")
    assert event["event"] == "dataset.grown"
    assert event["payload"] == {"dataset": dataset, "version": 0, "num_ingested": 1}
    assert segment_stored(dataset, quick=True)["num_made"] == 1
    write_clip(footage / "hare", 3, 2)
    ingest_footage([str(footage)], dataset)
    capsys.readouterr()
    segment_dataset(dataset, quick=True)
    assert re.search(
        r"segmented 1 clip with motion --quick [\d.]+\+\w{12}, 1 already done; to", capsys.readouterr().out
    )
    assert [frame["has_objects"] for frame in gwm.load_dataset(dataset)] == [True] * 7
