"""Damaged recordings give what they hold, and say which frames are in doubt."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray

from tasks.footage.frames import Frame
from tests.decoded import frames_of, rejection_of, write_bytes
from tests.hostile import bytes_of
from tests.hostile.files import noise
from tests.video_files import write_video

PACKET = 188


def scene(num_frames: int = 60) -> list[NDArray[np.uint8]]:
    """A texture that moves: every frame takes several packets."""
    wide = np.random.default_rng(0).integers(0, 256, (120, 160 + 2 * num_frames, 3), dtype=np.uint8)
    return [np.ascontiguousarray(wide[:, 2 * number : 2 * number + 160]) for number in range(num_frames)]


@pytest.fixture(scope="module")
def recording(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("recorder") / "a.ts"
    return write_video(path, scene(), frame_rate=25, codec_options={"crf": "25", "g": "10"})


@pytest.fixture(scope="module")
def sound(recording: Path) -> list[Frame]:
    return frames_of(recording)


@pytest.mark.parametrize("share", [0.2, 0.5, 0.8])
def test_a_lost_packet_costs_a_few_frames(tmp_path: Path, recording: Path, sound: list[Frame], share: float) -> None:
    data = recording.read_bytes()
    start = int(share * len(data)) // PACKET * PACKET
    frames = frames_of(write_bytes(tmp_path / "a.ts", data[:start] + data[start + PACKET :]))
    assert len(frames) >= len(sound) - 1
    num_marked = sum(frame.is_damaged for frame in frames)
    assert num_marked <= 4
    assert num_marked or share > 0.2  # the decoder does not notice every loss
    by_time = {round(frame.time_seconds, 3): frame.image for frame in sound}
    differ = [
        frame.index
        for frame in frames
        if np.abs(frame.image.astype(int) - by_time[round(frame.time_seconds, 3)]).max() > 0
    ]
    assert len(differ) <= 12  # up to the next key frame
    assert not any(frame.is_damaged for frame in sound)


@pytest.mark.parametrize("cut", [77, 40 * PACKET + 77])
def test_a_recording_may_begin_in_the_middle_of_a_packet(
    tmp_path: Path, recording: Path, sound: list[Frame], cut: int
) -> None:
    frames = frames_of(write_bytes(tmp_path / "a.ts", recording.read_bytes()[cut:]))
    assert len(sound) - 10 <= len(frames) <= len(sound)
    assert np.array_equal(frames[-1].image, sound[-1].image)


def test_a_recording_that_was_never_finished_is_told_from_others(tmp_path: Path) -> None:
    whole = write_video(tmp_path / "a.mp4", noise(10))
    error = rejection_of(write_bytes(tmp_path / "b.mp4", bytes_of.without_index(whole.read_bytes())))
    assert error.reason == "corrupt"
    assert "never finished" in error.detail
    assert "untrunc" in error.detail


def test_what_is_mostly_damaged_is_rejected(tmp_path: Path, recording: Path) -> None:
    data = bytearray(recording.read_bytes())
    for start in range(20 * PACKET, len(data), 3 * PACKET):
        data[start + 4 : start + 2 * PACKET] = bytes(2 * PACKET - 4)
    assert rejection_of(write_bytes(tmp_path / "a.ts", bytes(data))).reason == "corrupt"


def test_a_camera_that_numbers_its_packets_wrongly_is_read(tmp_path: Path, recording: Path, sound: list[Frame]) -> None:
    data = bytearray(recording.read_bytes())
    for start in range(0, len(data), PACKET):
        data[start + 3] &= 0xF0  # the continuity counter
    frames = frames_of(write_bytes(tmp_path / "a.ts", bytes(data)))
    assert len(frames) == len(sound)
    assert all(np.array_equal(frame.image, other.image) for frame, other in zip(frames, sound, strict=True))
