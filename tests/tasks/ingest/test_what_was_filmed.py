"""A dataset holds what was filmed: also under reused names, in growing files, and after jumps of the clock."""

from __future__ import annotations

from fractions import Fraction
from pathlib import Path

import av
import cv2
import numpy as np
import pytest

from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.options import IngestPolicy, RecipeRequest
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.kept import kept_sentence
from tasks.dataset.publish import remove_videos
from tasks.dataset.rows import time_range
from tasks.experiment.config import load_experiment
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tasks.footage.search import INTERLEAVED
from tasks.ingest import ingest as ingest_module
from tasks.ingest import rows
from tasks.ingest.excerpts import find_excerpts
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.inspection.verify import verify_dataset
from tasks.promotion.ledger import new_share
from tests.tasks.ingest.test_excerpts import RATE, SCENE, ingest, problems, write, yard

FRAMES = RecipeRequest(excerpts=True, estimator="none")
CAPPED = RecipeRequest(excerpt_budget=200, estimator="none")


def stored_times(dataset):
    snapshot = open_dataset(str(dataset))
    return [time_range(snapshot.frames, clip) for clip in snapshot.clips]


def busy(seconds):
    return yard(seconds, range(1, seconds, 2))


def item_of(path):
    return discover([str(path)]).items[0]


@pytest.mark.slow
def test_another_day_under_the_same_name_adds_a_video_and_a_copy_replaces_its_original(tmp_path):
    dataset = tmp_path / "d"
    card = tmp_path / "IMG_0001.mp4"
    ingest([write(card, yard(6, [2]))], dataset, FRAMES)
    (outcome,) = ingest([write(card, yard(6, [4]))], dataset, FRAMES).videos
    assert outcome.explanation == "name reused: the earlier video stays"
    smaller = (cv2.resize(image, (96, 54), interpolation=cv2.INTER_AREA) for image in yard(7, [4]))
    ingest([write(card, smaller, crf="26")], dataset, FRAMES)
    snapshot = open_dataset(str(dataset))
    assert sorted((video.width, video.num_frames) for video in snapshot.videos) == [(96, 7 * RATE), (128, 6 * RATE)]
    assert verify_dataset(snapshot, Settings(ingest_actors=0), sample="100%").problems == ()

    plan = prepare_ingest([str(card)], str(dataset), make_recipe(FRAMES), policy=IngestPolicy(prune=True))
    run_ingest(plan, str(dataset), Settings(ingest_actors=0))
    assert [video.width for video in open_dataset(str(dataset)).videos] == [96]


@pytest.mark.slow
def test_a_recording_that_grows_keeps_its_excerpts_and_their_flow_and_adds_those_of_its_new_part(tmp_path, monkeypatch):
    def grow(seconds):
        flows.clear()
        video.write_bytes(b"".join(parts[: seconds // 40]))
        ingest([str(video)], tmp_path / "d", RecipeRequest(excerpt_budget=900, estimator="dis-ultrafast"))
        return stored_times(tmp_path / "d"), len(flows)

    flows = []
    encode = rows.encode_flow
    monkeypatch.setattr(rows, "encode_flow", lambda *given: flows.append(given) or encode(*given))
    monkeypatch.setattr(ingest_module, "TRAINING_FRAMES", 0)
    parts = [Path(write(tmp_path / "part.ts", yard(40, passages))).read_bytes() for passages in ([8, 30], [20])]
    video = tmp_path / "day.ts"
    (first,), num_flows = grow(40)
    (kept, added), num_added_flows = grow(80)
    assert kept == first
    assert added[0] < 60 < added[1]
    assert num_added_flows == num_flows
    snapshot = open_dataset(str(tmp_path / "d"))
    assert (len(snapshot.videos), new_share(snapshot, 0), problems(snapshot)) == (1, 0.5, [])


@pytest.mark.parametrize(("ending", "codec"), [("ts", "libx264"), ("mpg", "mpeg2video")])
def test_the_clock_of_joined_recordings_goes_on(tmp_path, ending, codec):
    part = Path(write(tmp_path / f"part.{ending}", yard(5, [2]), codec, 25, bf="2")).read_bytes()
    (tmp_path / f"joined.{ending}").write_bytes(3 * part)
    times = [frame.time_seconds for frame in iterate_frames(item_of(tmp_path / f"joined.{ending}"))]
    assert times == pytest.approx(np.arange(60) / 25, abs=0.05)


@pytest.mark.slow
@pytest.mark.parametrize("request_", [FRAMES, CAPPED])
def test_no_clip_spans_a_pause_and_the_stated_time_is_the_stored_one(tmp_path, request_):
    with av.open(str(tmp_path / "pauses.mkv"), "w") as out:
        stream = out.add_stream("libx264", RATE, width=128, height=72)
        for number, image in enumerate(busy(42)):
            frame = av.VideoFrame.from_ndarray(image)
            frame.time_base = Fraction(1, RATE)
            frame.pts = number + 400 * RATE * (number // (6 * RATE))
            out.mux(stream.encode(frame))
        out.mux(stream.encode())
    (outcome,) = ingest([str(tmp_path / "pauses.mkv")], tmp_path / "d", request_).videos
    assert all(last - first < 6 for first, last in stored_times(tmp_path / "d"))
    stated = int(outcome.kept.split(":")[1][:2])
    assert stated == pytest.approx(outcome.num_frames / RATE, abs=2)


@pytest.mark.slow
def test_a_dataset_keeps_more_until_it_has_what_a_training_reads(tmp_path, monkeypatch):
    assert load_experiment("gwm", EXPERIMENTS).teacher.max_frames == ingest_module.TRAINING_FRAMES
    monkeypatch.setattr(ingest_module, "TRAINING_FRAMES", 70 * RATE)
    dataset = str(tmp_path / "d")
    videos = [
        write(tmp_path / f"{seconds}.mp4", yard(seconds, range(1, seconds, 4 - n)))
        for n, seconds in enumerate((40, 80, 60))
    ]
    assert ingest(videos[:1], dataset, FRAMES).videos[0].kept == "keeps all 0:40"
    assert kept_sentence(dataset) == "the dataset holds all 0:40 of its footage"
    assert [ingest([video], dataset, FRAMES).videos[0].num_frames for video in videos[1:]] == [30 * RATE, 10 * RATE]
    assert kept_sentence(dataset).startswith("the dataset holds 1:20 of 3:00 of footage; to keep more, ")

    before = stored_times(dataset)
    remove_videos(dataset, open_dataset(dataset).videos[1:])
    ingest(videos[:0:-1], dataset, FRAMES)
    assert stored_times(dataset) == before  # masks and pseudo-labels of these clips are still right
    assert ingest(videos[:1], tmp_path / "capped", CAPPED).videos[0].num_frames == 10 * RATE


@pytest.mark.slow
def test_a_subject_outranks_credits(tmp_path):
    credits_ = [np.zeros((72, 128, 3), np.uint8) for _ in range(10 * RATE)]
    for number, image in enumerate(credits_):
        for line in range(30):
            cv2.putText(image, "ABC"[line % 3] * (4 + line % 4), (20, 50 + 11 * line - 3 * number), 0, 0.4, (255,) * 3)
    ((_, end),) = find_excerpts(item_of(write(tmp_path / "a.mp4", [*busy(40), *credits_])), 240).spans
    assert end < 42


@pytest.mark.slow
def test_a_creeping_object_is_found(tmp_path):
    def images():
        for number in range(60 * RATE):
            cover = np.clip(5 - np.hypot(np.arange(128) + 20 - number / RATE / 2, np.arange(72)[:, None] - 36), 0, 1)
            yield (SCENE[:72, :128] // 8 + 100 - 12 * cover[..., None]).astype(np.uint8)

    found = find_excerpts(item_of(write(tmp_path / "a.mp4", images(), crf="10")), 240)
    assert (found.num_empty, found.spans[0][0] > 28) == (0, True)


def test_frames_with_a_mask_beside_each_are_named(tmp_path, caplog):
    (folder := tmp_path / "in" / "frames").mkdir(parents=True)
    for number, image in enumerate(yard(2, [1])):
        cv2.imwrite(str(folder / f"{number:03}.jpg"), image)
        cv2.imwrite(str(folder / f"{number:03}.png"), (image.min(2) == 255) * np.uint8(255))
    write(tmp_path / "in" / "other.mp4", yard(1))
    assert prepare_ingest([str(tmp_path / "in")], str(tmp_path / "d"), make_recipe()).ignored_files == {INTERLEAVED: 1}
    assert f"{folder} has several images per frame (*.jpg, *.png)" in caplog.text
