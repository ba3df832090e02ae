"""A stream without a frame rate: the assumed one is stated, recorded and can be set."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from tasks.dataset.rejections import RecordedRejection
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.worker import IngestJob, IngestWorker
from tasks.review.session.session import write_proxy_video
from tests.raw_streams import jpeg
from tests.tasks.segmentation.runs.test_segment import read_video, run
from tests.tasks.support.moving_square import square_clip
from tests.tasks.support.small_footage import RECIPE

NOTICE = "25 frames per second are assumed: set GWM_DECODE_FRAME_RATE"


@pytest.fixture
def webcam(tmp_path):
    path = tmp_path / "webcam[1].mjpeg"
    path.write_bytes(b"".join(map(jpeg, square_clip(4)[0])))
    return path


def test_a_result_states_the_rate_and_follows_the_setting(tmp_path, webcam, monkeypatch):
    assert run([webcam], tmp_path / "out", flow=False).clips[0].doubt.count(NOTICE) == 1
    monkeypatch.setenv("GWM_DECODE_FRAME_RATE", "5")
    assert run([webcam], tmp_path / "out", flow=False).clips[0].doubt is None
    monkeypatch.delenv("GWM_DECODE_FRAME_RATE")
    result = tmp_path / "out/webcam_1"
    assert json.loads((result / "result.json").read_text())["assumed_frame_rate"] == 5
    write_proxy_video(result, tmp_path / "proxy.mp4", lambda done: None)
    for video in (result / "overlay.mp4", tmp_path / "proxy.mp4"):
        assert read_video(video)[1] == pytest.approx([0, 0.2, 0.4, 0.6])


def test_an_ingest_states_the_rate(tmp_path, webcam):
    dataset = str(tmp_path / "dataset")
    (video,) = prepare_ingest([str(webcam)], dataset, RECIPE).videos
    assert NOTICE in IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video).notice


@pytest.mark.parametrize(
    ("expected", "is_obsolete"),
    [
        ("an mp4, mov, mkv, webm or avi container", True),
        ("mp4, mov, 3gp, mkv, webm, avi, wmv, flv, mpg, ts, mts, mxf, ogv or dv", True),
        ("mp4, mov, 3gp, ogv, dv, dav, or raw MJPEG, H.264 or H.265 with a keyframe", False),
    ],
)
def test_what_an_earlier_release_could_not_open_is_tried_again(expected, is_obsolete):
    now = datetime.now(UTC)
    detail = f"a file that begins with b'DHAV'; expected {expected}"
    times = {"attempts": 1, "first_seen": now, "last_seen": now}
    assert RecordedRejection(source="a.mp4", reason="not_video", detail=detail, **times).is_obsolete == is_obsolete
