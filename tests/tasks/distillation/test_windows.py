"""Which windows of a dataset get pseudo-labels, and how these are stored."""

import io
import random
from types import SimpleNamespace

import numpy as np
import pytest

from tasks.dataset import DatasetPin
from tasks.dataset.pseudo_labels import read_pseudo_labels, sample_windows, write_pseudo_labels
from tasks.errors import DatasetError, NewerReleaseError


def dataset(lengths, uri="somewhere"):
    clips = [
        SimpleNamespace(key=(f"v{n}", "recipe", 0), video_id=f"v{n}", shot=0, clip=f"clip{n}", num_frames=length)
        for n, length in enumerate(lengths)
    ]
    return [SimpleNamespace(pin=DatasetPin(uri=uri, version=0), clips=clips)]


@pytest.mark.parametrize("seed", range(20))
def test_new_footage_never_adds_a_window_of_old_footage(seed):
    rng = random.Random(seed)
    lengths = [rng.choice([1, 30, 100, 700, 9000]) for _ in range(rng.randint(2, 60))]
    num_old = rng.randrange(1, len(lengths))
    before, after = (sample_windows(dataset(each), 2400) for each in (lengths[:num_old], lengths))
    old = {window.key for window in after.windows if int(window.clip.video_id[1:]) < num_old}
    assert old <= {window.key for window in before.windows}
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
    assert len(sample.held_out) == 5


@pytest.mark.parametrize(("num_clips", "num_held_out"), [(20, 0), (100, 8)])
def test_whole_clips_are_held_out_only_if_there_are_many(num_clips, num_held_out):
    assert len(sample_windows(dataset([70] * num_clips), 2400).held_out) == num_held_out


def test_missing_damaged_and_newer_files_are_named(tmp_path):
    (window,) = sample_windows(dataset([3], str(tmp_path)), 100).windows
    with pytest.raises(DatasetError, match="clip0, frames 0 to 2 has no pseudo-labels"):
        read_pseudo_labels(window, "default")
    labels = np.arange(60, dtype=np.uint8).reshape(3, 4, 5)
    write_pseudo_labels(window, "default", labels)
    assert np.array_equal(read_pseudo_labels(window, "default"), labels)
    file = window.file("default")
    file.write_bytes(file.read_bytes()[:100])
    with pytest.raises(DatasetError, match=r"is damaged .* delete it"):
        read_pseudo_labels(window, "default")
    np.savez(newer := io.BytesIO(), format=2)
    file.write_bytes(newer.getvalue())
    with pytest.raises(NewerReleaseError, match="format 2"):
        read_pseudo_labels(window, "default")
