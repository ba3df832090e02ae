"""What an ingest makes of one video, in this process."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from pathlib import Path

import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from torch import Tensor

from model.errors import WeightsError
from model.optical_flow.dis import DisEstimator
from tasks.base.errors import InputError
from tasks.base.options import RecipeRequest
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.footage.frames import Frame
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.rows import frame_rows
from tasks.ingest.worker import IngestJob, IngestWorker
from tests.tasks.support.small_footage import HEIGHT, IN_THIS_PROCESS, RECIPE, WIDTH, pictures, write_clip


def test_rows_hold_the_flow_of_their_gaps() -> None:
    images = pictures(6, 0)

    def frames() -> Iterator[Frame]:
        for index, picture in enumerate(images):
            yield Frame(index=index, time_seconds=index / 24, image=picture, source_name=str(index))

    rows = list(frame_rows(DisEstimator("medium"), frames(), RECIPE))

    assert [row.time_seconds for row in rows] == [index / 24 for index in range(6)]
    for index, row in enumerate(rows):
        for gap in RECIPE.gaps:
            data = row.flows[gap]
            assert (data is None) == (not 0 <= index + gap < 6)
            if data is not None:
                middle = decode_flow(data)[:, 8:-8, 16:-16]
                assert np.abs(np.median(middle, axis=(1, 2)) - [2 * gap, 0]).max() < 0.1
    decoded = cv2.imdecode(np.frombuffer(rows[3].jpeg, np.uint8), cv2.IMREAD_COLOR)[..., ::-1]
    assert np.abs(decoded.astype(int) - images[3]).mean() < 4


def test_a_worker_stores_jpeg_files_as_they_are_and_masks_exactly(tmp_path: Path) -> None:
    footage = write_clip(tmp_path / "JPEGImages" / "clip", 3, 1, ".jpg")
    masks = tmp_path / "Annotations" / "clip"
    masks.mkdir(parents=True)
    mask = np.zeros((HEIGHT, WIDTH), np.uint8)
    mask[10:20, 5:30] = 255
    cv2.imwrite(str(masks / "00001.png"), mask)
    dataset = str(tmp_path / "dataset")
    (video,) = prepare_ingest([str(tmp_path)], dataset, RECIPE).videos

    work = IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video)

    assert work.rejection is None
    table = pq.read_table(tmp_path / "dataset" / "frames" / work.shards[0].path)
    assert table["jpeg"].to_pylist() == [path.read_bytes() for path in sorted(footage.iterdir())]
    first, second, third = table["annotation"].to_pylist()
    assert (first, third) == (None, None)
    assert np.array_equal(cv2.imdecode(np.frombuffer(second, np.uint8), cv2.IMREAD_GRAYSCALE), mask)


def test_a_recipe_has_all_settings_that_decide_the_rows() -> None:
    recipe = make_recipe(RecipeRequest(gaps="2,1", fps=12, max_side=320))
    assert json.loads(recipe.model_dump_json()) == {
        "fps": 12.0,
        "max_side": 320,
        "jpeg_quality": 95,
        "shots": "auto",
        "gaps": [1, 2],
        "flow_estimator": "dis",
        "flow_weights_sha256": None,
        "schema_version": SCHEMA_VERSION,
    }
    with pytest.raises(InputError, match="no optical flow estimator 'disk'"):
        make_recipe(RecipeRequest(estimator="disk"))  # type: ignore[arg-type]


def test_other_weights_than_the_recipes_are_errors(tmp_path: Path) -> None:
    recipe = RECIPE.model_copy(update={"flow_estimator": "raft-small", "flow_weights_sha256": "0" * 64})
    weights = tmp_path / "weights.pth"
    weights.write_bytes(b"not weights")
    job = IngestJob(dataset_uri=str(tmp_path), recipe=recipe, weights=str(weights))
    with pytest.raises(WeightsError):
        IngestWorker(job)


class _FarEstimator:
    """Says that everything moves by ``flow_px``, and three components of every pair by 600 px."""

    name = "far"
    weights_sha256 = None

    def __init__(self, flow_px: float) -> None:
        self._flow_px = flow_px

    def encode(self, frame: Tensor) -> Tensor:
        return frame

    def flow(self, pairs: Sequence[tuple[object, object]]) -> Tensor:
        flow = torch.full((len(pairs), 2, HEIGHT, WIDTH), self._flow_px)
        flow[:, 0, 5, 7:10] = 600
        return flow


def test_optical_flow_that_was_cut_is_counted_in_the_report(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.ingest.worker.estimator_of", lambda job: _FarEstimator(2.0))
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest([str(write_clip(tmp_path / "clip", 3, 0))], dataset, RECIPE)
    (outcome,) = run_ingest(plan, dataset, IN_THIS_PROCESS).videos
    num_pairs = sum(max(0, 3 - abs(gap)) for gap in RECIPE.gaps)
    assert outcome.explanation == f"new: 1 too short; {3 * num_pairs} optical flow components clamped to 512 px"


def test_an_estimator_that_fails_stores_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.ingest.worker.estimator_of", lambda job: _FarEstimator(float("nan")))
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest([str(write_clip(tmp_path / "clip", 3, 0))], dataset, RECIPE)
    with pytest.raises(InputError, match="NaN or infinity"):
        IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(plan.videos[0])
    assert not list((tmp_path / "dataset" / "frames").iterdir())
