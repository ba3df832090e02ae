"""Damaged and misleading files of recorders: raw H.264, H.265, MJPEG and DAV."""

from __future__ import annotations

from pathlib import Path

import numpy as np

from tasks.base.errors import RejectionReason
from tests import raw_streams
from tests.hostile import bytes_of
from tests.hostile.files import NUM_FRAMES, different_frames


def recordings(canary: Path, port: int, max_frames: int) -> dict[str, tuple[bytes, RejectionReason | int]]:
    """Return the bytes of each file, and its rejection or its number of frames."""
    junk = np.random.default_rng(1).bytes(20_000)
    h264, hevc = (raw_streams.access_units(different_frames(130), codec) for codec in ("h264", "hevc"))
    jpegs = [raw_streams.jpeg(frame) for frame in different_frames(131)]
    dav = raw_streams.dav_frames(h264)
    size = jpegs[0].index(b"\xff\xc0") + 5
    playlist = bytes_of.playlists(str(canary), port)["ffconcat.mp4"]
    return {
        "noise.h264": (junk, "not_video"),
        "start_codes.h265": (b"\0\0\1" * 20_000, "not_video"),
        "no_keyframe.264": (b"".join(h264[1:]), "not_video"),
        "playlist.mjpeg": (playlist + b"\n", "not_video"),
        "one_picture.mjpeg": (jpegs[0], "not_video"),
        "only_a_file_header.dav": (b"DAHUA" + bytes(1019), "not_video"),
        "only_a_head.h264": (h264[0][:12] + junk, "corrupt"),
        "only_a_head.hevc": (hevc[0][:12] + junk, "corrupt"),
        "only_heads.mjpg": (jpegs[0][:40] * 500, "not_video"),
        "only_a_head.dav": (dav[0][:40] + junk, "corrupt"),
        "no_length.dav": (dav[0][:12] + bytes(4) + b"".join(dav)[16:], "corrupt"),
        "endless_frame.dav": (dav[0][:12] + b"\xff\xff\xff\x7f" + b"".join(dav)[16:], "too_short"),
        "huge_frames.mjpeg": ((jpegs[0][:size] + b"\x2e\xe0" * 2 + jpegs[0][size + 4 :]) * 2, "corrupt"),
        "many_frames.h264": (b"".join(h264) * max_frames, "too_large"),
        "playlist_first.h264": (playlist + b"".join(h264), NUM_FRAMES),
        "noise_between.dav": (junk.join(dav), NUM_FRAMES),
        "wrong_lengths.mjpeg": (raw_streams.multipart(jpegs).replace(b"Length: ", b"Length: 99999"), NUM_FRAMES),
    }
