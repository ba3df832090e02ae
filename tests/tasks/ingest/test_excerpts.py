"""Of a long recording, a dataset keeps the excerpts in which something moves."""

from __future__ import annotations

from fractions import Fraction

import av
import cv2
import numpy as np
import pytest

from model.video.activity import cell_changes, unusual_changes
from pipelines.commands.cost import plan_footage
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.rows import time_range
from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions, iterate_frames
from tasks.ingest.cost import size_notice
from tasks.ingest.excerpts import choose_excerpts, find_excerpts
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.worker import IngestJob
from tasks.inspection.preview import write_preview
from tasks.inspection.trace import trace
from tasks.inspection.verify import RebuildWorker, VideoToRebuild
from tasks.storage.location import location

SCENE = cv2.resize(np.random.default_rng(0).integers(60, 200, (24, 80, 3), np.uint8), (400, 120))
REQUEST = RecipeRequest(excerpt_budget=1800, estimator="dis-ultrafast")
RATE = 4


def yard(seconds, passages=()):
    """A dot crosses the scene in the two seconds around each passage."""
    for number in range(seconds * RATE):
        image = SCENE[:72, :128].copy()
        for middle in passages:
            cv2.circle(image, (round(64 + 60 * (number / RATE - middle)), 40), 3, (255, 255, 255), -1)
        yield image


def write(path, images, codec="libx264", rate=RATE, aspect=1, num_streams=1, **options):
    images = list(images)
    with av.open(str(path), "w") as out:
        height, width, _ = images[0].shape
        streams = [out.add_stream(codec, rate, options, width=width, height=height) for _ in range(num_streams)]
        streams[0].codec_context.sample_aspect_ratio = Fraction(aspect)
        for stream in streams:
            for image in images:
                out.mux(stream.encode(av.VideoFrame.from_ndarray(np.ascontiguousarray(image))))
            out.mux(stream.encode())
    return str(path)


def ingest(sources, dataset, request=REQUEST):
    plan = prepare_ingest(sources, str(dataset), make_recipe(request, str(dataset)))
    return run_ingest(plan, str(dataset), Settings(ingest_actors=0))


def problems(snapshot):
    worker = RebuildWorker(IngestJob(dataset_uri=snapshot.uri, recipe=snapshot.videos[0].recipe))
    return [problem for video in snapshot.videos for problem in worker.run(VideoToRebuild(video=video)).problems]


@pytest.mark.slow
def test_passages_and_one_empty_excerpt_are_kept_and_can_be_found_again(tmp_path):
    video = write(tmp_path / "yard.mp4", yard(90, (20, 41)), g="8")
    (planned,) = plan_footage([video], str(tmp_path / "d"), REQUEST, IngestPolicy(), cost=True)["videos"]
    (outcome,) = ingest([video], tmp_path / "d").videos
    snapshot = open_dataset(str(tmp_path / "d"))
    assert [clip.num_frames for clip in snapshot.clips] == [10 * RATE] * 3
    middles = [np.mean(time_range(snapshot.frames, clip)) for clip in snapshot.clips]
    assert middles[:2] == pytest.approx([20, 41], abs=1)
    assert outcome.kept.startswith("keeps 0:30 of 1:30 in 3 excerpts (1 without motion), at 0:1")
    assert outcome.kept in planned["why"]
    assert FrameReader(snapshot).read_flow(0, 26, -2).shape == (2, 72, 128)
    assert problems(snapshot) == []
    start = trace(f"{snapshot.uri}/yard_shot001/0", Settings()).links[-1].facts["at"]
    assert start in outcome.kept
    assert f"<strong>{start} to 0:4" in write_preview(snapshot, location(tmp_path), max_clips=3).read_bytes().decode()
    assert ingest([video], tmp_path / "d", RecipeRequest()).videos[0].reason == "unchanged"


@pytest.mark.slow
def test_a_copy_and_a_second_empty_recording_are_skipped_but_another_day_is_not(tmp_path, monkeypatch):
    monkeypatch.setattr("tasks.ingest.ingest.TRAINING_FRAMES", 0)
    smaller = (cv2.resize(image, (96, 54), interpolation=cv2.INTER_AREA) for image in yard(36, [20]))
    videos = [
        write(tmp_path / "a.mp4", yard(36, [20])),
        write(tmp_path / "b_copy.mp4", smaller, crf="28"),
        write(tmp_path / "c_other_day.mp4", yard(36, [12])),
        write(tmp_path / "d_empty.mp4", yard(35)),
    ]
    statuses = [each.status for each in ingest(videos, tmp_path / "d").videos]
    assert statuses == ["ingested", "skipped", "ingested", "ingested"]
    later = [write(tmp_path / "e_empty.mp4", yard(34))]
    assert [ingest(later, tmp_path / "d").videos[0].reason for _ in range(2)] == ["near_duplicate", "rejected_before"]
    assert len(list(tmp_path.glob("d/frames/*.parquet"))) == 3


def test_short_videos_stay_whole_and_datasets_keep_their_recipes(tmp_path):
    video = write(tmp_path / "short.mp4", yard(12))
    excerpts = str(tmp_path / "excerpts")
    assert ingest([video], excerpts).videos[0].num_frames == 12 * RATE
    keyframes = RecipeRequest(keyframes=True, estimator="dis-ultrafast")
    ingest([video], tmp_path / "keyframes", keyframes)
    deployed = RecipeRequest(keep_recipe=True, excerpts=True)
    assert make_recipe(deployed, str(tmp_path / "keyframes")) == make_recipe(keyframes)
    assert "excerpt" not in make_recipe(keyframes).model_dump_json()
    assert make_recipe(RecipeRequest(excerpts=True), excerpts) == make_recipe(REQUEST)
    assert make_recipe(deployed, excerpts, keep_everything=True) == make_recipe(keyframes)


def test_a_long_event_leaves_budget_for_brief_ones_and_constant_motion_is_spread():
    activity = np.zeros(3600)
    activity[1000:1300] = 2
    brief = [100, 500, 1900, 2400, 3000]
    for start in brief:
        activity[start : start + 3] = 2
    active, empty = choose_excerpts(activity, 12)
    assert (len(active), len(empty)) == (11, 1)
    assert all(any(start <= at < start + 17 for start in active) for at in brief)
    assert np.diff(sorted(active + empty)).min() >= 20
    active, empty = choose_excerpts(np.ones(3600), 12)
    assert (len(active), empty) == (12, [])
    assert np.diff([0, *sorted(active), 3600]).max() < 600


def test_a_pan_and_a_switched_lamp_are_no_activity_but_a_dot_is():
    images = [cv2.add(SCENE[:, 4 * t : 4 * t + 200], (30 * (t > 8),) * 3) for t in range(24)]
    cv2.circle(images[16], (90, 60), 3, (0, 0, 0), -1)
    activity = unusual_changes(np.array(list(cell_changes(images)))).max((1, 2))
    assert np.flatnonzero(activity).tolist() == [15]


def test_the_excerpt_of_a_faint_recording_shows_its_object(tmp_path):
    faint = (cv2.convertScaleAbs(image, alpha=0.03, beta=60) for image in yard(40, [25]))
    (item,) = discover([write(tmp_path / "dusk.mp4", faint, crf="12")]).items
    found = find_excerpts(item, 240)
    ((start, end),) = found.spans
    assert start < 25 < end
    assert found.num_empty == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "codec", "options"),
    [
        ("closed.mp4", "libx264", {"g": "12"}),
        ("open.mkv", "libx264", {"x264-params": "open-gop=1:keyint=12:b-adapt=0"}),
        ("refresh.ts", "libx264", {"x264-params": "intra-refresh=1:keyint=12"}),
        ("counted.avi", "libx264", {"g": "12"}),
        ("raw.h264", "libx264", {"g": "12"}),
        ("open.mp4", "libx265", {"x265-params": "keyint=12:log-level=none", "preset": "ultrafast"}),
        ("program.mpg", "mpeg2video", {"g": "12", "bf": "2"}),
    ],
)
def test_spans_have_the_frames_of_a_complete_decoding(tmp_path, name, codec, options):
    images = (np.roll(SCENE, t, 1)[:48, :64] for t in range(500))
    (item,) = discover([write(tmp_path / name, images, codec, 25, **options)]).items
    spans = ((7.3, 8.1), (14.0, 14.5), (19.5, 21.0))
    whole = [it for it in iterate_frames(item) if any(start <= it.time_seconds < end for start, end in spans)]
    parts = list(iterate_frames(item, DecodeOptions(spans=spans)))
    assert len(whole) > 40
    assert [it.time_seconds for it in parts] == [it.time_seconds for it in whole]
    assert np.array_equal([it.image for it in parts], [it.image for it in whole])


def test_gigabytes_are_announced(tmp_path):
    video = write(tmp_path / "a.mp4", yard(1))
    planned = prepare_ingest([video], str(tmp_path / "d"), make_recipe()).to_ingest
    assert size_notice(planned, make_recipe()) is None
    assert "about 5 GB; --excerpts" in size_notice(planned * 100_000, make_recipe())
    assert size_notice(planned * 100_000, make_recipe(REQUEST)) is None


def test_pixels_become_square_and_earlier_datasets_still_verify(tmp_path, monkeypatch):
    squeezed = cv2.ellipse(np.zeros((72, 96, 3), np.uint8), (48, 36), (15, 20), 0, 0, 360, (255, 255, 255), -1)
    video = write(tmp_path / "a.ts", [squeezed] * 3, aspect="4/3")
    with monkeypatch.context() as earlier:
        earlier.setattr("tasks.decoding.channel.VideoInfo.stretch", 1.0)
        ingest([video], tmp_path / "earlier")
    ingest([video], tmp_path / "d")
    snapshot = open_dataset(str(tmp_path / "d"))
    disc = FrameReader(snapshot).read_image(0, 0)[0] > 127
    assert int(disc.any(0).sum()) == pytest.approx(int(disc.any(1).sum()), abs=1)
    assert problems(snapshot) == problems(open_dataset(str(tmp_path / "earlier"))) == []


def test_a_second_video_stream_is_ingested_once(tmp_path):
    ingest([write(tmp_path / "lenses.mp4", yard(1), num_streams=2)], tmp_path / "d")
    ingest([tmp_path / "lenses.mp4"], tmp_path / "d")
    snapshot = open_dataset(str(tmp_path / "d"))
    assert sorted(video.source.rpartition("/")[2] for video in snapshot.videos) == ["lenses.mp4", "lenses.mp4#stream=1"]
    assert problems(snapshot) == []


def test_videos_that_another_ingest_finished_during_the_wait_are_not_done_again(tmp_path, monkeypatch):
    from tasks.ingest import ingest as ingest_module

    video = write(tmp_path / "a.mp4", yard(1))
    open_pool = ingest_module.ingest_pool

    def after_the_other(*arguments):
        monkeypatch.undo()
        ingest([video], tmp_path / "d")
        return open_pool(*arguments)

    monkeypatch.setattr(ingest_module, "ingest_pool", after_the_other)
    (outcome,) = ingest([video], tmp_path / "d").videos
    assert (outcome.explanation, outcome.num_bytes) == ("published by an earlier attempt", 0)
