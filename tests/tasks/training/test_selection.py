"""Which clips are trained on, and the footage that is kept aside to compare models on."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tasks.base.errors import DatasetError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.clips import ClipFacts, JudgedClip, record_clips
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip
from tasks.experiment.config import DataConfig
from tasks.storage.hashing import hash_bytes
from tasks.training.data.selection import held_out, is_held_out, percent_to_hold_out, training_clips
from tests.tasks.support.training_data import write_dataset


@pytest.fixture
def snapshot(tmp_path: Path) -> DatasetSnapshot:
    return open_dataset(write_dataset(tmp_path, num_frames=(8, 6, 3)))


def kept(snapshot: DatasetSnapshot, **config: float) -> list[str]:
    return [clip.clip for clip in training_clips(snapshot, DataConfig(**config)).clips]


def record_motion(dataset: str, clip: StoredClip, mean_motion: float) -> None:
    named = {name: getattr(clip, name) for name in ("video_id", "recipe_hash", "shot", "clip", "source", "num_frames")}
    measured = {"first_frame": 0, "seconds": 0.3, "too_short": False, "is_static": False, "fingerprint": None}
    record_clips(dataset, [JudgedClip(facts=ClipFacts(**named, **measured, mean_motion=mean_motion))])


def test_short_and_still_clips_are_left_out_where_that_is_asked_for(snapshot: DatasetSnapshot) -> None:
    assert training_clips(snapshot, DataConfig()) == snapshot
    assert kept(snapshot, min_frames=4) == ["clip_0", "clip_1"]
    assert kept(snapshot, min_motion=0.01) == ["clip_0", "clip_1", "clip_2"]  # no motion is known, so all stay
    for clip, motion in zip(snapshot.clips, (0.02, 0.0, 0.01), strict=True):
        record_motion(snapshot.uri, clip, motion)
    assert kept(snapshot, min_motion=0.01) == ["clip_0", "clip_2"]
    with pytest.raises(DatasetError, match=r"no clip of .* has 99 frames .*lower data\.min_frames or data\.min_motion"):
        kept(snapshot, min_frames=99)


def test_a_shot_is_left_out_without_the_others(snapshot: DatasetSnapshot) -> None:
    video = snapshot.videos[0]
    first, second = (replace(video.shards[0], shot=shot, num_rows=length) for shot, length in ((0, 5), (1, 3)))
    shots = replace(snapshot, videos=(replace(video, shards=(first, second), num_shots=2),))
    assert kept(shots) == ["clip_0_shot000", "clip_0_shot001"]
    assert kept(shots, min_frames=4) == ["clip_0_shot000"]


def test_enough_videos_are_held_out_and_never_one_that_was_trained_on(snapshot: DatasetSnapshot) -> None:
    video = snapshot.videos[0]
    videos = [replace(video, video_id=hash_bytes(str(number).encode())) for number in range(400)]
    known: set[str] = set()
    aside: set[str] = set()
    for count in (3, 15, 24, 40, 80, 400):
        now = replace(snapshot, videos=tuple(videos[:count]))
        percent = percent_to_hold_out(now)
        trained_on = known - aside
        aside = {video.video_id for video in held_out(now, percent).videos}
        assert not aside & trained_on
        assert len(aside) >= (8 if count >= 40 else 0)
        assert len(aside) <= count / 2
        known = {video.video_id for video in now.videos}
    assert percent == 10


def test_videos_are_held_out_by_content_hash(snapshot: DatasetSnapshot) -> None:
    names = [hash_bytes(str(number).encode()) for number in range(4000)]
    tenth = {name for name in names if is_held_out(name, 10)}
    assert 0.08 < len(tenth) / len(names) < 0.12
    assert tenth < {name for name in names if is_held_out(name, 20)}
    assert not any(is_held_out(name, 0) for name in names)
    percent = sorted(int(video.video_id[:8], 16) % 100 for video in snapshot.videos)[2]
    aside = {video.clip for video in held_out(snapshot, percent).videos}
    assert set(kept(snapshot, held_out_percent=percent)) == {"clip_0", "clip_1", "clip_2"} - aside
    assert len(aside) == 2
    with pytest.raises(DatasetError, match=r"every video .* is held out"):
        kept(snapshot, held_out_percent=99)
