"""What is known of a clip, and which clips are near-duplicates."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import cv2
import numpy as np
import pytest

from model.optical_flow.dis import DisEstimator
from tasks.dataset.clips import (
    STATIC_MOTION,
    ClipFacts,
    ClipHistory,
    ClipObserver,
    JudgedClip,
    Likeness,
    frames_of_all_gaps,
    read_clips,
    record_clips,
)
from tasks.dataset.fingerprint import NUM_BYTES
from tasks.dataset.publish import publish
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.writer import VideoLabel
from tasks.footage.frames import Frame
from tasks.ingest.rows import frame_rows
from tests.tasks.dataset.test_catalog import shard_of
from tests.tasks.support.small_footage import HEIGHT, WIDTH, pictures

RECIPE = Recipe(gaps=(1, -1, 2, -2), schema_version=SCHEMA_VERSION)


def observed(images: list[np.ndarray], recipe: Recipe = RECIPE) -> ClipFacts:
    frames = (
        Frame(index=at, time_seconds=at / 24, image=image, source_name=str(at)) for at, image in enumerate(images)
    )
    observer = ClipObserver(VideoLabel(video_id="v", recipe=recipe, clip="c", source="/c.mp4", shot=2), 40)
    rows = list(frame_rows(DisEstimator("medium"), frames, recipe, observer=observer))
    assert len(rows) == len(images)
    return observer.facts()


def facts(video_id: str, fingerprint: bytes | None, *, shot: int = 0) -> ClipFacts:
    return ClipFacts(
        video_id=video_id,
        recipe_hash=RECIPE.hash(),
        shot=shot,
        clip=video_id,
        source=f"/footage/{video_id}.mp4",
        first_frame=0,
        num_frames=9,
        seconds=1 / 3,
        mean_motion=0.01,
        too_short=False,
        is_static=False,
        fingerprint=fingerprint,
    )


def judged(history: ClipHistory, video_id: str, looks: bytes | None, *, skip: bool = False) -> JudgedClip:
    return history.judge(facts(video_id, looks), skip=skip)


def test_facts_of_a_known_clip() -> None:
    known = observed(list(pictures(9, 1)))
    assert (known.shot, known.first_frame, known.num_frames) == (2, 40, 9)
    assert known.seconds == pytest.approx(8 / 24)
    assert known.mean_motion == pytest.approx(2 / np.hypot(HEIGHT, WIDTH), rel=0.2)  # 2 px a frame; borders are guessed
    assert (known.too_short, known.is_static) == (False, False)
    assert known.fingerprint is not None


def test_still_and_short_clips_are_marked() -> None:
    random = np.random.default_rng(0)
    texture = cv2.GaussianBlur(random.integers(0, 256, (HEIGHT, WIDTH, 3), np.uint8), (0, 0), 1.5)
    still = observed([texture] * 6)
    assert still.mean_motion is not None
    assert still.mean_motion < STATIC_MOTION
    assert (still.is_static, still.too_short) == (True, False)
    assert frames_of_all_gaps(RECIPE.gaps) == 5
    assert [observed(list(pictures(count, 1))).too_short for count in (4, 5)] == [True, False]
    single = observed([texture])
    assert (single.mean_motion, single.is_static, single.too_short) == (None, False, True)


@pytest.mark.slow
@pytest.mark.parametrize("num_writers", [1, 3])
def test_each_clip_has_one_row_after_concurrent_writers(tmp_path: Path, num_writers: int) -> None:
    dataset = str(tmp_path)
    assert read_clips(dataset).num_rows == 0

    def write(writer: int) -> None:
        for number in range(5):
            clips = [
                facts(f"own_{writer}_{number}", None),
                *(facts("shared", None, shot=shot) for shot in range(number)),
            ]
            record_clips(dataset, [JudgedClip(facts=clip) for clip in clips])

    with ThreadPoolExecutor(num_writers) as pool:
        list(pool.map(write, range(num_writers)))

    own = [(f"own_{writer}_{number}", 0) for writer in range(num_writers) for number in range(5)]
    rows = read_clips(dataset, ["video_id", "shot"]).to_pylist()
    assert sorted((row["video_id"], row["shot"]) for row in rows) == [*own, *(("shared", shot) for shot in range(4))]


def test_copies_are_found_among_all_that_was_ever_recorded(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    original = np.random.default_rng(0).bytes(NUM_BYTES)
    copy = bytes([original[0] ^ 3, *original[1:]])
    record_clips(dataset, [judged(ClipHistory(dataset), "old", original)])

    found = judged(ClipHistory(dataset), "new", copy)

    assert found.like == Likeness(video_id="old", shot=0, source="/footage/old.mp4", distance=2)
    assert found.kept  # a near-duplicate is left out only when asked
    record_clips(dataset, [found])
    rows = {row["video_id"]: row for row in read_clips(dataset).to_pylist()}
    assert (rows["new"]["like_video_id"], rows["new"]["like_distance"]) == ("old", 2)
    assert (rows["old"]["like_video_id"], rows["old"]["fingerprint"]) == (None, original)


def test_a_clip_is_left_out_only_if_the_dataset_has_one_like_it(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    looks = bytes(range(NUM_BYTES))
    record_clips(dataset, [judged(ClipHistory(dataset), "removed", looks)])  # never published
    history = ClipHistory(dataset)
    first = judged(history, "first", looks, skip=True)
    assert (first.kept, first.like and first.like.video_id) == (True, "removed")
    second = judged(history, "second", looks, skip=True)
    assert (second.kept, second.like and second.like.video_id) == (False, "first")
    assert history.judge(facts("third", looks), replaced=["first"], skip=True).kept
    publish(dataset, [shard_of("removed")])
    assert not judged(ClipHistory(dataset), "fourth", looks, skip=True).kept


def test_some_clips_are_never_duplicates(tmp_path: Path) -> None:
    history = ClipHistory(str(tmp_path))
    looks = bytes(range(NUM_BYTES))
    shots = [history.judge(facts("interview", looks, shot=shot), skip=True) for shot in range(3)]
    without_fingerprint = [judged(history, name, None, skip=True) for name in "ab"]
    assert [(clip.like, clip.kept) for clip in [*shots, *without_fingerprint]] == [(None, True)] * 5
