"""Calls whose job today's code does under another design give a result, and the others say what to use."""

from __future__ import annotations

import json
import pkgutil
import re
import subprocess
import sys

import numpy as np
import pytest
import torch
from safetensors.torch import save_file

from model.errors import WeightsError
from model.masks import Region
from model.methods import build_method
from model.video import ProbabilitySpool, presets
from model.video.camera import CameraMotion
from model.video.cues.change import Change
from model.video.foreground import Detection
from model.video.tracking.multi_object import MultiObjectTracking
from model.weights import load_state_dict, sha256_of
from tasks.dataset import open_dataset
from tasks.ingest import ingest_batch, make_recipe, prepare_ingest, run_ingest
from tasks.refine import build_refiner, foreground_mask
from tasks.registry import load_motion_model
from tasks.segment_clip import ClipOptions, ClipSegmenter
from tasks.segmentation import SegmentOptions, segment
from tasks.segmentation.results import cache_key_of, read_summary
from tasks.storage import location
from tasks.weights.optical_flow import build_estimator
from tests.architecture import ROOT
from tests.public_calls.__main__ import REMOVED
from tests.public_calls.calls import parse_calls
from tests.tasks.support.moving_square import ColourMethod, loaded, overlap, square_clip
from tests.tasks.support.small_footage import IN_THIS_PROCESS, write_clip
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import tiny_experiment
from tests.tasks.support.two_squares import write_video
from tests.tasks.watch.test_store import opened, report


def check_advice():
    gone = [call for call in parse_calls(REMOVED.read_text()) if call.name.isidentifier() and not call.parameters]
    successors = set()
    for call in gone:
        with pytest.raises(ImportError, match=r"use .+ instead") as raised:
            exec(f"from {call.module} import {call.name}")
        successors.update(re.search(r"use (.+) instead", str(raised.value))[1].split(" and "))
    assert all(map(pkgutil.resolve_name, successors))


@pytest.mark.slow
def test_each_name_that_is_gone_says_on_import_what_to_use():
    """In a process of its own, because the tests' type checks put a frame between an import and its module."""
    subprocess.run([sys.executable, "-c", f"import {__name__} as test; test.check_advice()"], cwd=ROOT, check=True)


def test_a_clip_segmenter_finds_the_square():
    frames, truth = square_clip(10)
    starts = []
    segmenter = ClipSegmenter(ColourMethod(), build_estimator("dis"), ClipOptions(flow_max_side=96))
    with segmenter.segment_clip(frames, on_batch=lambda start, found: starts.append(start)) as found:
        assert (found.num_frames, found.grouping.segments, starts[0]) == (10, (1,), 0)
        assert overlap(found.mask(4, truth[4].shape), truth[4]) > 0.9
        assert overlap(foreground_mask(found, 4, frames[4], build_refiner("gwm")), truth[4]) > 0.9
    shifted = np.roll(frames[0], 2, axis=1)
    assert np.median(segmenter.flow_between(frames[0], shifted)[0]) == pytest.approx(2, abs=0.2)


def test_a_model_and_an_estimator_segment_and_the_summary_is_read_by_its_key(tmp_path):
    video = str(write_video(tmp_path / "clip.mp4", 8))
    options = SegmentOptions(preset=presets.TRAINED_METHOD, formats=("csv",), model_reference="colour")
    segment([video], loaded(ColourMethod()), tmp_path, estimator=build_estimator("dis"), options=options)
    assert len((tmp_path / "clip/objects.csv").read_text().splitlines()) == 9
    key = cache_key_of(tmp_path / "clip")
    result = location(tmp_path / "clip")
    assert read_summary(result, {key})[1].num_frames == read_summary(result, request=key).num_frames == 8
    assert read_summary(result, keys=["another"]) is None


def test_still_images_are_evaluated(tmp_path):
    from tasks.benchmarks.images import open_image_benchmark
    from tasks.evaluate_images import ImageEvaluationJob, evaluate_images
    from tests.pipelines.test_evaluate import write_images

    write_images(tmp_path, "ecssd", ["a", "b"], height=40, width=30)
    seen = []
    job = ImageEvaluationJob(model_uri=saved_model(tmp_path / "model"))
    done = evaluate_images(job, open_image_benchmark("ecssd", str(tmp_path)), on_progress=seen.append)
    done.write(json_file=location(tmp_path / "scores.json"))
    document = json.loads((tmp_path / "scores.json").read_text())
    assert (document["headline"]["value"], seen[-1].num_done) == (done.report.headline.value, 2)
    assert done.report.headline.coverage == "2 of 1000 images"


def test_a_plan_is_ingested_in_batches(tmp_path):
    for number in range(3):
        write_clip(tmp_path / f"videos/{number}", 3, number)
    (tmp_path / "videos/broken.mp4").write_text("no video")
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest([str(tmp_path / "videos")], dataset, make_recipe(flow_estimator="dis", gaps=(1,)))
    broken, first, *_ = plan.batches(1)
    results = [ingest_batch(each, plan.recipe, dataset, IN_THIS_PROCESS) for each in (broken, first)]
    assert [(each.version, each.outcomes[0].status) for each in results] == [(None, "rejected"), (0, "ingested")]
    seen = []
    rest = prepare_ingest([str(tmp_path / "videos")], dataset, plan.recipe)
    assert run_ingest(rest, dataset, IN_THIS_PROCESS, batch_videos=1, on_progress=seen.append).num_frames == 6
    assert (seen[-1].num_done, len(open_dataset(dataset).videos)) == (2, 3)


def test_weights_are_loaded_by_their_hash(tmp_path):
    save_file({"a": torch.ones(1)}, file := tmp_path / "a.safetensors")
    assert load_state_dict(file, sha256_of(file))["a"] == 1
    with pytest.raises(WeightsError, match="expected 00"):
        load_state_dict(file, sha256="0" * 64)


def test_the_geometry_of_a_region():
    bar = Region(2, 1, np.ones((1, 9), bool))
    assert bar.points(3).tolist() == [[2, 1], [6, 1], [10, 1]]
    assert bar.displacement(Region(5, 2, bar.mask), (20, 20)).tolist() == [3, 1]
    assert bar.histogram(np.zeros((20, 20, 3), np.uint8))[0] == 1
    seeds = [Region(left, 1, np.ones((1, 1), bool)) for left in (2, 9)]
    assert [each.xywh for each in bar.split(seeds)] == [(2, 1, 4, 1), (6, 1, 5, 1)]


def test_boxes_are_kept_as_distances_and_the_tracker_accepts_them():
    frames, truth = square_clip(8)
    given = np.full((4, 18, 24), 12, np.float32)
    assert Detection(probability=truth[0] * 1.0, distances_px=given, shift_px=np.zeros(2)).distances_px is given
    from_cells = Detection(probability=truth[0] * 1.0, shift_px=np.zeros(2), cells=np.zeros((6, 18, 24), np.float32))
    assert from_cells.distances_px.shape == given.shape
    masks = ProbabilitySpool(torch.from_numpy(each).float() for each in truth)
    boxes = ProbabilitySpool([torch.from_numpy(given / 1024)] * 8)
    change = Change(camera=CameraMotion.moving(frames), masks=masks, boxes=boxes, sharp_frames=frozenset({0}))
    assert (change.distances_px(0) == pytest.approx(given, abs=0.01), change.distances_px(1)) == (True, None)
    with pytest.deprecated_call():
        assert list(MultiObjectTracking().track(masks, change.camera, 24.0, change.distances_px).confidence) == [1]


def test_a_guided_method_adds_the_loss_on_motion_masks():
    from model.motion_guide import MOVING, MotionGuided
    from model.types import FramePair

    guided = MotionGuided(build_method(tiny_experiment().method), load_motion_model().method, 2.0)
    frames, truth = square_clip(2)
    image = torch.from_numpy(frames[0]).permute(2, 0, 1)
    sample = guided.prepare(
        FramePair(image=image, gap=1, flow=4 * torch.from_numpy(truth[0]).float().expand(2, -1, -1))
    )
    assert float(sample[MOVING].mean()) == pytest.approx(truth[0].mean(), abs=0.03)
    assert guided({name: torch.stack([each] * 2) for name, each in sample.items()}).parts["motion_masks"] > 0


def test_the_events_of_a_recording_are_forgotten(tmp_path):
    with opened(tmp_path) as store:
        for number, file in enumerate(("/a.mp4", "/b.mp4")):
            store.add_event(report(number, file=file))
        store.forget_recordings({"/a.mp4"})
    with opened(tmp_path) as store:
        assert [record["file"] for record in store.recorded_events()] == ["/b.mp4"]
