"""After a change of recipe stored data is copied, and the rows equal those of an ingest from scratch."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pyarrow.parquet as pq
import pytest
from torch import Tensor

import tasks.ingest.worker
from model.optical_flow.dis import DisEstimator
from tasks.dataset.catalog import open_dataset
from tasks.dataset.publish import publish
from tasks.dataset.recipe import Recipe
from tasks.dataset.snapshot import WrittenShard
from tasks.footage.frames import Frame, iterate_frames
from tasks.ingest.cost import SampleWorker, by_kind
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.worker import IngestJob, IngestWorker
from tests.tasks.support.small_footage import HEIGHT, RECIPE, WIDTH, pictures

NUM_FRAMES = 6
FLOWS = ["flow_p1", "flow_m1", "flow_p2"]


class Counted:
    """An estimator that counts what it is asked for, and a decoder likewise."""

    weights_sha256 = None

    def __init__(self, estimator: DisEstimator) -> None:
        self._estimator = estimator
        self.name = estimator.name
        self.num_frames = self.num_pairs = self.num_decoded = 0

    def encode(self, frame: Tensor) -> object:
        self.num_frames += 1
        return self._estimator.encode(frame)

    def flow(self, pairs: Sequence[tuple[object, object]]) -> Tensor:
        self.num_pairs += len(pairs)
        return self._estimator.flow(pairs)  # type: ignore[arg-type]

    def decode(self, *arguments: Any) -> Iterator[Frame]:
        for frame in iterate_frames(*arguments):
            self.num_decoded += 1
            yield frame


@pytest.fixture
def footage(tmp_path: Path) -> Path:
    """Two shots of a folder of frames, with a mask of one of them."""
    folder = tmp_path / "JPEGImages" / "clip"
    masks = tmp_path / "Annotations" / "clip"
    folder.mkdir(parents=True)
    masks.mkdir(parents=True)
    dark = pictures(NUM_FRAMES, 1) // 3
    bright = 255 - pictures(NUM_FRAMES, 2) // 3
    for index, picture in enumerate([*dark, *bright]):
        assert cv2.imwrite(str(folder / f"{index:05}.png"), picture[..., ::-1])
    mask = np.zeros((HEIGHT, WIDTH), np.uint8)
    mask[10:20, 5:30] = 255
    assert cv2.imwrite(str(masks / "00001.png"), mask)
    return folder


@pytest.fixture
def stored(footage: Path, tmp_path: Path) -> str:
    dataset = str(tmp_path / "dataset")
    shards, _ = _work(footage, dataset, RECIPE)
    publish(dataset, shards)
    return dataset


def _recipe(**changes: object) -> Recipe:
    return Recipe.model_validate({**RECIPE.model_dump(), **changes})


def _work(footage: Path, dataset: str, recipe: Recipe) -> tuple[tuple[WrittenShard, ...], Counted]:
    """Do what an actor does with the one clip, and count."""
    (video,) = prepare_ingest([str(footage)], dataset, recipe).to_ingest
    worker = IngestWorker(IngestJob(dataset_uri=dataset, recipe=recipe))
    counted = worker._estimator = Counted(worker._estimator)  # type: ignore[arg-type, assignment]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tasks.ingest.worker, "iterate_frames", counted.decode)
        work = worker.run(video)
    assert work.rejection is None
    return work.shards, counted


def _from_scratch(footage: Path, recipe: Recipe) -> list[str]:
    """Names of the shards, which hold the hash of their bytes."""
    shards, _ = _work(footage, str(footage.parents[1] / "scratch"), recipe)
    return [shard.path for shard in shards]


def _columns(dataset: str, shards: Sequence[Any], names: Sequence[str]) -> list[list[Any]]:
    folder = Path(dataset) / "frames"
    return [pq.read_table(folder / shard.path, columns=[name])[name].to_pylist() for name in names for shard in shards]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changes", "num_decoded", "gaps_estimated", "copied"),
    [
        ({"jpeg_quality": 60}, 12, (), ["annotation", *FLOWS]),
        ({"gaps": (1, -1)}, 12, (), ["jpeg", "annotation", "flow_p1", "flow_m1"]),
        ({"gaps": (1, -1, 2, 3)}, 12, (3,), ["jpeg", "annotation", *FLOWS]),
        ({"gaps": (1, -2)}, 12, (-2,), ["jpeg", "annotation", "flow_p1"]),
        ({"flow_estimator": "dis-fast"}, 12, (1, -1, 2), []),
        ({"jpeg_quality": 60, "gaps": (2, 3)}, 12, (3,), ["annotation", "flow_p2"]),
        ({"max_side": 48}, 12, (1, -1, 2), []),
    ],
)
def test_data_that_does_not_depend_on_the_change_is_copied(
    stored: str,
    footage: Path,
    changes: dict[str, Any],
    num_decoded: int,
    gaps_estimated: Sequence[int],
    copied: list[str],
) -> None:
    recipe = _recipe(**changes)
    before = open_dataset(stored).videos[0].shards

    shards, counted = _work(footage, stored, recipe)

    assert counted.num_decoded == num_decoded
    assert counted.num_pairs == sum(2 * NUM_FRAMES - abs(gap) for gap in gaps_estimated)
    assert counted.num_frames == (num_decoded if gaps_estimated else 0)
    assert _columns(stored, shards, copied) == _columns(stored, before, copied)
    assert [shard.path for shard in shards] == _from_scratch(footage, recipe)
    version = publish(stored, shards)
    assert [video.recipe for video in open_dataset(stored, version).videos] == [recipe]


def test_a_renamed_video_is_copied_under_its_new_name(stored: str, footage: Path) -> None:
    (before,) = open_dataset(stored).videos
    renamed = footage.rename(footage.with_name("renamed"))
    (footage.parents[1] / "Annotations" / "clip").rename(footage.parents[1] / "Annotations" / "renamed")

    shards, counted = _work(renamed, stored, RECIPE)

    assert (counted.num_decoded, counted.num_frames, counted.num_pairs) == (0, 0, 0)
    assert [shard.path for shard in shards] == _from_scratch(renamed, RECIPE)
    publish(stored, shards, replaced=[before])
    (after,) = open_dataset(stored).videos
    assert (after.clip, after.source, after.num_frames) == ("renamed", str(renamed), before.num_frames)


@pytest.mark.slow
@pytest.mark.parametrize("changes", [{"gaps": (1,)}, {"jpeg_quality": 60}, {"gaps": (1, -1, 2, 3)}])
def test_shots_are_merged_with_their_own_rows(footage: Path, tmp_path: Path, changes: dict[str, Any]) -> None:
    dataset = str(tmp_path / "shots")
    recipe = _recipe(shots="on")
    shards, _ = _work(footage, dataset, recipe)
    assert [(shard.shot, shard.num_rows) for shard in shards] == [(0, NUM_FRAMES), (1, NUM_FRAMES)]
    publish(dataset, shards)
    recipe = _recipe(shots="on", **changes)
    shards, counted = _work(footage, dataset, recipe)
    assert [shard.path for shard in shards] == _from_scratch(footage, recipe)
    assert counted.num_pairs == (2 * (NUM_FRAMES - 3) if 3 in recipe.gaps else 0)


def test_flow_of_frames_that_decode_to_other_pixels_is_not_copied(stored: str, footage: Path) -> None:
    def inverted(self: Counted, *arguments: Any) -> Iterator[Frame]:
        return (replace(frame, image=255 - frame.image) for frame in iterate_frames(*arguments))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Counted, "decode", inverted)
        _, counted = _work(footage, stored, _recipe(gaps=(1,)))
    assert counted.num_pairs == 2 * NUM_FRAMES - 1


def test_damaged_or_missing_shards_are_not_copied(stored: str, footage: Path) -> None:
    (shard,) = open_dataset(stored).videos[0].shards
    file = Path(stored) / "frames" / shard.path
    data = bytearray(file.read_bytes())
    data[len(data) // 3] ^= 1
    for recipe, spoil in ((_recipe(gaps=(1,)), lambda: file.write_bytes(data)), (_recipe(gaps=(2,)), file.unlink)):
        spoil()
        shards, counted = _work(footage, stored, recipe)
        assert [shard.path for shard in shards] == _from_scratch(footage, recipe)
        assert counted.num_pairs == 2 * NUM_FRAMES - recipe.gaps[0]


@pytest.mark.slow
@pytest.mark.parametrize("frames", [range(1, 12), range(11)])
def test_footage_that_decodes_to_other_frames_than_before_is_made_anew(
    stored: str, footage: Path, frames: range, monkeypatch: pytest.MonkeyPatch
) -> None:
    decode = Counted.decode

    def other(self: Counted, *arguments: Any) -> Iterator[Frame]:
        return (frame for frame in decode(self, *arguments) if frame.index in frames)

    monkeypatch.setattr(Counted, "decode", other)
    shards, counted = _work(footage, stored, _recipe(jpeg_quality=60))
    assert sum(shard.num_rows for shard in shards) == 11
    assert counted.num_pairs == 11 - 1 + 11 - 1 + 11 - 2  # all optical flow, since none could be copied


def test_a_sample_for_the_plan_copies_as_well(stored: str, footage: Path) -> None:
    plan = prepare_ingest([str(footage)], stored, _recipe(gaps=(1,)))
    assert list(by_kind(plan)) == [(plan.recipe, (False, (1,)))]
    worker = SampleWorker(IngestJob(dataset_uri=stored, recipe=plan.recipe))
    counted = worker._worker._estimator = Counted(worker._worker._estimator)  # type: ignore[arg-type, assignment]
    assert worker.run(plan.to_ingest[0]).num_frames == 12
    assert counted.num_pairs == 0
