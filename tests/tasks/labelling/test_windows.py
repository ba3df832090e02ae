"""Which windows of a dataset get pseudo-labels, and how these are stored."""

import hashlib
import io
import random
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest

from tasks.base.errors import DatasetError, NewerReleaseError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.pseudo_labels import label_file, read_pseudo_labels, write_pseudo_labels
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import count_frames, sample_windows
from tasks.training.data.selection import shows_motion
from tests.tasks.support import training_data
from tests.tasks.support.training_data import textured_frame


def dataset(lengths, uri="somewhere", camera_of=lambda n: "yard"):
    """Clips in the order of their arrival."""
    ids = [hashlib.sha256(f"video {n}".encode()).hexdigest() for n in range(len(lengths))]
    clips = [
        SimpleNamespace(
            key=(ids[n], "recipe", 0),
            video_id=ids[n],
            shot=0,
            clip=f"clip{n}",
            num_frames=length,
            source=f"{camera_of(n)}/{n}.mp4",
            width=8,
            height=8,
            published_ms=n,
            num_shots=1,
        )
        for n, length in enumerate(lengths)
    ]
    for clip in clips:
        clip.clips = [SimpleNamespace(num_frames=clip.num_frames)]
    return [SimpleNamespace(pin=DatasetPin(uri=uri, version=0), clips=clips, videos=clips)]


@pytest.mark.parametrize("seed", range(20))
def test_new_footage_needs_few_labels_of_old_footage(seed):
    rng = random.Random(seed)
    lengths = [rng.choice([1, 30, 100, 700, 9000]) for _ in range(rng.randint(2, 60))]
    num_old = rng.randrange(1, len(lengths))
    before, after = (sample_windows(dataset(each), 2400) for each in (lengths[:num_old], lengths))
    old = [window for window in after.windows if window.clip.published_ms < num_old]
    assert count_frames(each for each in old if each.key not in {window.key for window in before.windows}) <= 240
    assert sum(len(window.frames) for window in after.windows) < 2400 + 120
    assert after.training
    assert not {window.key for window in after.training} & {window.key for window in after.held_out}


def test_a_small_dataset_is_covered_exactly_and_every_clip_is_trained_on():
    lengths = [520, 168, 1, 1141]
    sample = sample_windows(dataset(lengths), 2400)
    for number, length in enumerate(lengths):
        frames = [frame for each in sample.windows if each.clip.clip == f"clip{number}" for frame in each.frames]
        assert sorted(frames) == list(range(length))
    assert len({window.clip.clip for window in sample.training}) == len(lengths)
    assert len(sample.held_out) == 1 + 3  # of 6 and of 14 windows


def test_no_window_changes_sides_while_the_dataset_grows():
    samples = [sample_windows(dataset(([250, 70] * 200)[:count]), 2400) for count in (13, 28, 35, 50, 300, 400)]
    held_out, trained = ({w.key for each in samples for w in getattr(each, side)} for side in ("held_out", "training"))
    assert not held_out & trained
    assert all(len(each.held_out) >= 5 for each in samples)


def test_new_footage_and_a_rare_camera_are_trained_and_judged_on():
    sample = sample_windows(dataset([250] * 1860, camera_of=lambda n: "gate" if n < 3 else "yard"), 2400)
    for windows in (sample.training, sample.held_out):
        assert any(window.clip.published_ms >= 1800 for window in windows)
        assert any(3 <= window.clip.published_ms < 1800 for window in windows)
        assert any(window.clip.source.startswith("gate") for window in windows)


@pytest.mark.parametrize("num_folders", [1, 30, 180])
def test_new_footage_gets_its_quarter_whatever_the_folders(num_folders):
    footage = dataset([250] * 2400, camera_of=lambda n: f"day{n % num_folders}" if n < 1800 else "today")
    sample = sample_windows(footage, 12_000)
    for windows, budget in ((sample.training, 12_000 - count_frames(sample.held_out)), (sample.held_out, 3000)):
        assert count_frames(window for window in windows if window.clip.published_ms >= 1800) >= budget / 4


def test_quiet_footage_does_not_use_up_the_budget():
    def is_busy(window):
        return random.Random(window.key).random() < 0.03

    windows = sample_windows(dataset([15_000] * 200), 12_000, shows_motion=is_busy).windows
    assert sum(map(is_busy, windows)) > 0.9 * len(windows) > 130


@pytest.mark.parametrize("contrast", [1, 0.07])
@pytest.mark.parametrize("speed_px", [0, 2])
def test_a_small_object_counts_as_motion_and_noise_does_not(speed_px, contrast, tmp_path, monkeypatch):
    def frame_of(clip, index):
        noise = np.random.default_rng(index).normal(textured_frame(0, 0), 4)
        noise[20:26, speed_px * index : speed_px * index + 6] = 200
        return (contrast * noise).astype(np.uint8)

    monkeypatch.setattr(training_data, "frame_of", frame_of)
    footage = open_dataset(training_data.write_dataset(tmp_path, num_frames=(20,), gaps=()))
    assert shows_motion(*sample_windows([footage], 100).windows) == bool(speed_px)


def test_a_large_dataset_builds_only_the_windows_that_it_samples(monkeypatch):
    counted = Mock(wraps=hashlib.sha256)
    footage = dataset([15_000] * 2000)  # 376 000 windows
    monkeypatch.setattr(hashlib, "sha256", counted)
    sample_windows(footage, 2400)
    assert counted.call_count < 10_000


def test_a_video_of_two_datasets_is_sampled_once():
    first = dataset([80, 250], "first")
    assert sample_windows(first + dataset([80, 250], "copy"), 2400) == sample_windows(first, 2400)


def test_the_sample_grows_with_the_dataset_up_to_its_budget():
    counts = [count_frames(sample_windows(dataset([80] * count), 12_000).windows) for count in (3, 30, 149, 151, 3000)]
    assert counts == [240, 2400, 11_920, 12_000, 12_000]


def test_missing_damaged_and_newer_files_are_named(tmp_path):
    (window,) = sample_windows(dataset([3], str(tmp_path)), 100).windows
    with pytest.raises(DatasetError, match="clip0, frames 0 to 2 has no pseudo-labels"):
        read_pseudo_labels(window, "default")
    labels = np.arange(60, dtype=np.uint8).reshape(3, 4, 5)
    write_pseudo_labels(window, "default", labels)
    assert np.array_equal(read_pseudo_labels(window, "default"), labels)
    file = label_file(window, "default")
    file.write_bytes(file.read_bytes()[:100])
    with pytest.raises(DatasetError, match=r"is damaged .* the next training computes it again"):
        read_pseudo_labels(window, "default")
    np.savez(newer := io.BytesIO(), format=2)
    file.write_bytes(newer.getvalue())
    with pytest.raises(NewerReleaseError, match="format 2"):
        read_pseudo_labels(window, "default")
