"""Each video stream of a file is a clip; cover art and thumbnails are not."""

from __future__ import annotations

import hashlib

import av
import numpy as np
import pyarrow.parquet as pq
import pytest

from tasks.base.errors import FootageError
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tasks.footage.identity import check_source
from tasks.ingest.find import find_footage
from tasks.ingest.hashes import FILE_NAME, HashCache
from tasks.segmentation.results.relink import footage_of
from tests.tasks.support.moving_square import square_clip
from tests.tasks.support.two_squares import segmented


def write_streams(path, shapes):
    """Write a stream for each number of frames, height and width."""
    with av.open(path, "w") as container:
        streams = [container.add_stream("libx264", rate=10, height=height, width=width) for _, height, width in shapes]
        for stream, (num_frames, height, width) in zip(streams, shapes, strict=True):
            for image in square_clip(num_frames, height=height, width=width)[0]:
                container.mux(stream.encode(av.VideoFrame.from_ndarray(image, "rgb24")))
            container.mux(stream.encode(None))
    return path


@pytest.fixture(params=["mkv", "mp4"])
def dashcam(request, tmp_path):
    """A front camera, a thumbnail, and a rear camera."""
    return write_streams(tmp_path / f"car.{request.param}", [(4, 96, 128), (1, 64, 64), (3, 72, 96)])


def test_each_stream_gets_a_result_that_leads_back_to_it(dashcam, tmp_path):
    out = segmented([dashcam], tmp_path / "out")
    assert {each.parent.name: len(list(each.iterdir())) for each in out.glob("*/masks")} == {"car": 4, "car_stream2": 3}
    dashcam.rename(dashcam.with_stem("renamed"))
    frames = [frame.image for frame in iterate_frames(footage_of(out / "car_stream2"))]
    assert np.shape(frames) == (3, 72, 96, 3)


def test_an_ingest_finds_each_stream_also_in_a_file_that_an_earlier_release_hashed(dashcam, tmp_path, monkeypatch):
    def wanted():
        found = find_footage([str(dashcam)], HashCache(str(tmp_path / "dataset")))
        return [(each.item.clip, each.item.uri, each.video_id) for each in found.wanted]

    front, rear = wanted()
    assert front == ("car", str(dashcam), hashlib.sha256(dashcam.read_bytes()).hexdigest())
    assert rear[:2] == ("car_stream2", f"{dashcam}#stream=2")
    assert rear[2] != front[2]
    assert check_source(*rear[1:]).state == "same"
    cache = tmp_path / "dataset" / FILE_NAME
    pq.write_table(pq.read_table(cache).drop_columns("streams"), cache)
    monkeypatch.delattr("tasks.ingest.hashes.read_content")
    assert wanted() == [front, rear]
    monkeypatch.delattr("tasks.ingest.hashes.further_streams")
    assert wanted() == [front, rear]


def test_a_stream_that_the_file_lacks_is_rejected(dashcam):
    with pytest.raises(FootageError, match="no video stream 7; expected one of 0, 1, 2"):
        next(iterate_frames(discover([f"{dashcam}#stream=7"]).items[0]))
