"""Where a video is cut: on footage whose cuts are known because they were made."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray

from tasks.base.errors import DatasetError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.publish import publish
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.footage.frames import Frame
from tasks.footage.shots import MAX_FLASH_FRAMES, split_into_shots
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.worker import IngestJob, IngestWorker, splits_shots
from tests.shared import SHARED, davis_sequences
from tests.tasks.support.moving_square import square_clip
from tests.tasks.support.small_footage import HEIGHT, WIDTH, pictures
from tests.video_files import write_video

Pictures = Sequence[NDArray[np.uint8]]


def as_frames(images: Pictures) -> Iterator[Frame]:
    for index, image in enumerate(images):
        yield Frame(index=index, time_seconds=index / 24, image=image, source_name=str(index))


def shot_lengths(images: Pictures) -> list[int]:
    """Split, and check on the way that every frame comes out once, in order."""
    shots = [[frame.index for frame in shot] for shot in split_into_shots(as_frames(images))]
    assert [index for shot in shots for index in shot] == list(range(len(images)))
    return [len(shot) for shot in shots]


def cuts_of(images: Pictures) -> set[int]:
    return set(np.cumsum(shot_lengths(images)).tolist()[:-1])


@pytest.fixture(scope="module")
def sequences() -> dict[str, list[NDArray[np.uint8]]]:
    return davis_sequences(4) | davis_sequences(4, SHARED / "data" / "davis16_more")


@pytest.mark.slow
@pytest.mark.shared
@pytest.mark.parametrize(("speed", "min_recall"), [(1, 0.98), (2, 0.98), (4, 0.90)])
def test_real_cuts_are_found_and_fast_motion_is_not_a_cut(
    sequences: dict[str, list[NDArray[np.uint8]]], speed: int, min_recall: float
) -> None:
    random = np.random.default_rng(speed)
    made: set[int] = set()
    images: list[NDArray[np.uint8]] = []
    names = [name for _ in range(3) for name in random.permutation(sorted(sequences))]
    for before, name in zip([None, *names], names, strict=False):
        if name == before:
            continue
        source = sequences[name][::speed]
        length = int(random.integers(6, 12))
        start = int(random.integers(0, max(1, len(source) - length)))
        made.add(len(images))
        images += source[start : start + length]
    made.remove(0)
    found = cuts_of(images)
    assert found <= made  # not one false cut
    assert len(found & made) >= min_recall * len(made)


@pytest.mark.slow
@pytest.mark.shared
@pytest.mark.parametrize("speed", [1, 2, 4])
def test_no_real_sequence_is_split(sequences: dict[str, list[NDArray[np.uint8]]], speed: int) -> None:
    assert [name for name, images in sequences.items() if cuts_of(images[::speed])] == []


def test_no_frame_waits_longer_than_a_flash() -> None:
    seen: list[int] = []

    def watched() -> Iterator[Frame]:
        for frame in as_frames([*pictures(10, 1), *pictures(10, 2)]):
            seen.append(frame.index)
            yield frame

    for shot in split_into_shots(watched()):
        for frame in shot:
            assert len(seen) <= frame.index + 1 + MAX_FLASH_FRAMES


def test_a_fade_through_black_parts_two_scenes() -> None:
    first = pictures(12, 1).astype(float)
    second = pictures(12, 2).astype(float)
    fade = np.linspace(1, 0, 12)[:, None, None, None]
    images = np.concatenate([pictures(12, 1), first * fade, np.zeros((10, HEIGHT, WIDTH, 3)), second * fade[::-1]])
    lengths = shot_lengths(list(images.astype(np.uint8)))
    assert len(lengths) == 3
    assert 10 <= lengths[1] <= 14  # the black and what is nearly black


@pytest.mark.slow
@pytest.mark.shared
@pytest.mark.parametrize(("gain", "offset"), [(1.8, 0), (0.15, 0), (1, 150), (0, 255), (0, 0)])
@pytest.mark.parametrize("lit", [np.s_[8:9], np.s_[6:11], np.s_[:1], np.s_[:3], np.s_[-1:], np.s_[-3:], np.s_[10:]])
def test_flashes_and_exposure_jumps_are_no_cuts(
    sequences: dict[str, list[NDArray[np.uint8]]], gain: float, offset: float, lit: slice
) -> None:
    for name in ("blackswan", "dog", "parkour"):
        images = np.stack(sequences[name][:18])
        images[lit] = np.clip(images[lit] * np.float32(gain) + offset, 0, 255)
        assert shot_lengths(list(images)) == [18], name


@pytest.mark.slow
@pytest.mark.shared
def test_repeated_frames_of_a_low_frame_rate_are_no_cuts(sequences: dict[str, list[NDArray[np.uint8]]]) -> None:
    assert cuts_of([image for image in sequences["drift-straight"][::3] for _ in range(3)]) == set()


@pytest.mark.slow
@pytest.mark.shared
def test_a_cut_is_found_behind_a_flash_and_between_black_bars(sequences: dict[str, list[NDArray[np.uint8]]]) -> None:
    first = sequences["cows"][:10]
    second = sequences["libby"][:10]
    assert shot_lengths([*first, np.full_like(first[0], 255), *second]) == [11, 10]
    assert shot_lengths([np.pad(image, ((0, 0), (150, 150), (0, 0))) for image in (*first, *second)]) == [10, 10]


@pytest.mark.parametrize("images", [[], list(pictures(1, 1)), list(pictures(2, 1))])
def test_too_few_frames_to_tell_are_one_shot(images: Pictures) -> None:
    assert shot_lengths(images) == ([len(images)] if images else [])


def test_recipes_decide_which_footage_is_split() -> None:
    assert [splits_shots("auto", kind) for kind in ("video", "frames", "image")] == [True, False, False]
    assert splits_shots("on", "frames")
    assert not splits_shots("off", "video")


def test_no_stored_flow_crosses_a_cut(tmp_path: Path) -> None:
    images = [*pictures(7, 1) // 2, *(pictures(5, 2) // 2 + 120), *pictures(6, 3) // 2 // (1, 2, 4)]
    images = [image.astype(np.uint8) for image in images]
    footage = write_video(tmp_path / "three.mp4", images)
    recipe = Recipe(gaps=(1, -1, 2, -2), shots="auto", schema_version=SCHEMA_VERSION)
    dataset = str(tmp_path / "dataset")
    (video,) = prepare_ingest([str(footage)], dataset, recipe).videos

    work = IngestWorker(IngestJob(dataset_uri=dataset, recipe=recipe)).run(video)
    publish(dataset, work.shards)

    snapshot = open_dataset(dataset)
    assert [(clip.clip, clip.num_frames) for clip in snapshot.clips] == [
        ("three_shot000", 7),
        ("three_shot001", 5),
        ("three_shot002", 6),
    ]
    assert (len(snapshot.videos), snapshot.num_frames) == (1, 18)
    reader = FrameReader(snapshot)
    number = 0
    for clip, index in enumerate(reader.clips):
        for frame in range(index.num_frames):
            stored = reader.read_image(clip, frame).permute(1, 2, 0).numpy().astype(int)
            assert np.abs(stored - images[number]).mean() < 12
            number += 1
            for gap in recipe.gaps:
                if 0 <= frame + gap < index.num_frames:
                    flow = reader.read_pair(clip, frame, gap).flow[0, 8:-8, 16:-16]
                    assert abs(float(flow.median()) - 2 * gap) < 0.2
                else:
                    with pytest.raises(DatasetError, match="no optical flow"):
                        reader.read_pair(clip, frame, gap)


def test_a_switch_to_infrared_and_back_is_a_cut_but_a_flash_to_white_is_not() -> None:
    colour = square_clip(12)[0]
    grey = [np.repeat((0.6 * image.mean(-1, keepdims=True)).astype(np.uint8), 3, -1) for image in colour]
    assert shot_lengths([*colour[:6], *grey[6:9], *colour[9:]]) == [6, 3, 3]
    assert shot_lengths([*colour[:6], (colour[6] * 5.0 + 200).clip(0, 255).astype(np.uint8), *colour[7:]]) == [12]
