"""The predictor finds a known object without labels, is independent of batching, and needs constant memory."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import pickle
import weakref
from dataclasses import replace
from itertools import pairwise

import cv2
import numpy as np
import pytest
import torch

from model.errors import InputError
from model.foreground.choose import SegmentRoles
from model.optical_flow.dis import DisEstimator
from model.video import flow as flow_module
from model.video import presets
from model.video.cues.fusion import Fusion
from model.video.flow import FlowConfig
from model.video.predictor import MissingFramesError
from model.video.refinement import CrfRefinement, View
from model.video.spool import FrameSpool, ProbabilitySpool
from tests.model.video.support import predictor_of
from tests.tasks.support.moving_square import HEIGHT, WIDTH, ColourMethod, overlap, square_clip


def with_flow(method=None, **flow):
    return predictor_of(method, DisEstimator("ultrafast"), flow=FlowConfig(**flow))


@pytest.mark.parametrize(
    ("num_frames", "flow", "rule"), [(12, True, "motion"), (1, True, "appearance"), (5, False, "appearance")]
)
def test_the_moving_object_is_the_foreground(num_frames, flow, rule):
    frames, masks = square_clip(num_frames)
    for found, mask in zip((with_flow() if flow else predictor_of()).predict(frames), masks, strict=True):
        assert (found.chunk.grouping.segments, found.chunk.grouping.rule) == ((1,), rule)
        assert overlap(found.mask, mask) > 0.9
        assert np.array_equal(found.ids, found.mask)


def numeric_settings(config) -> int:
    parts = config if isinstance(config, tuple) else vars(config).values() if dataclasses.is_dataclass(config) else ()
    return sum(map(numeric_settings, parts)) + (type(config) in (int, float))


def test_the_default_preset_has_at_most_80_numeric_settings():
    assert numeric_settings(presets.DEFAULT) <= 80


def test_a_threshold_is_changed_without_editing_the_source():
    changed = presets.DEFAULT.with_settings(fusion=Fusion(threshold=0.3))
    assert changed.pipeline.fusion.threshold == 0.3
    assert changed.with_settings(fusion=Fusion()) == presets.DEFAULT


def test_every_field_of_the_presets_is_documented():
    pending = [presets.DEFAULT, presets.NO_FEATURES, presets.TRAINED_METHOD]
    seen = set()
    while pending:
        part = pending.pop()
        if isinstance(part, tuple):
            pending.extend(part)
        elif dataclasses.is_dataclass(part):
            pending.extend(vars(part).values())
            seen.add(type(part))
    assert len(seen) > 12
    for kind in seen:
        for node, following in pairwise([*ast.parse(inspect.getsource(kind)).body[0].body, None]):
            if isinstance(node, ast.AnnAssign) and "ClassVar" not in ast.unparse(node.annotation):
                assert isinstance(following, ast.Expr), f"{kind.__name__}.{node.target.id}"


@pytest.mark.parametrize(
    ("preset", "frame_rate", "strides"),
    [("QUICK", 24, (3, 2)), ("QUICK", 10, (1, 1)), ("DEFAULT", 30.01, (3, 1)), ("DEFAULT", 60, (6, 2))],
)
def test_the_rate_of_optical_flow_is_bounded(preset, frame_rate, strides):
    flow = getattr(presets, preset).flow
    assert (flow.stride(float(frame_rate)), flow.for_static_camera().stride(float(frame_rate))) == strides


@pytest.mark.parametrize(("merging", "expected"), [(None, (0,)), ("colour", (0, 2)), ("decoder", (0, 2))])
def test_segments_are_merged_as_the_model_says(merging, expected):
    """Segments 0 and 2 are the halves of one background."""
    roles = SegmentRoles(num_clips=0, num_foreground=(0, 0, 0), object_segment=0, rule="fixed", merging=merging)
    predictor = predictor_of(None, DisEstimator("ultrafast"), roles=roles)
    assert predictor.segment_chunk(square_clip(5)[0]).grouping.segments == expected


def test_masks_are_upsampled_bilinearly():
    found = list(predictor_of(ColourMethod((HEIGHT // 2, WIDTH // 2))).predict(square_clip(6)[0]))[3]
    assert found.segments.shape == (3, HEIGHT // 2, WIDTH // 2)
    expected = torch.nn.functional.interpolate(found.segments[None], (HEIGHT, WIDTH), mode="bilinear")[0, 1]
    torch.testing.assert_close(found.soft_mask, expected, atol=1e-5, rtol=0)


def test_frames_are_refined_in_parallel_and_in_order(monkeypatch):
    frames, masks = square_clip(7)
    frames[1].flags.writeable = False  # as decoded frames may be
    monkeypatch.setattr(torch, "get_num_threads", lambda: 3)
    predictor = predictor_of(ColourMethod((18, 24)), refinement=CrfRefinement())
    assert min(overlap(found.mask, mask) for found, mask in zip(predictor.predict(frames), masks, strict=True)) > 0.95


@pytest.mark.parametrize("max_side", [160, 120])
def test_a_cropped_crf_refines_only_around_the_mask(max_side):
    """Two discs look the same. In a whole frame, the uncertain one follows the confident one."""
    places = (((30, 30), 16), ((80, 30), 12))
    discs = [cv2.circle(np.zeros((60, 160), np.uint8), centre, radius, 1, -1) > 0 for centre, radius in places]
    frame = np.full((60, 160, 3), 90, np.uint8)
    frame[discs[0] | discs[1]] = (200, 60, 40)
    blurred = [cv2.GaussianBlur(disc.astype(np.float32), (0, 0), 4) for disc in discs]
    soft = torch.from_numpy(0.9 * blurred[0] + 0.45 * blurred[1])
    cropped, whole = (
        CrfRefinement(max_side_px=side).refine(View(frame), soft).numpy() > 0.5 for side in (max_side, None)
    )
    assert overlap(cropped, discs[0]) > 0.85
    assert overlap(whole, discs[0] | discs[1]) > 0.9
    assert not CrfRefinement(max_side_px=max_side).refine(View(frame), torch.zeros(60, 160)).any()
    with pytest.raises(InputError, match=r"'soft'.*gwm, rcf"):
        CrfRefinement(preset="soft")


@pytest.mark.slow
@pytest.mark.parametrize("batch_size", [1, 4])
def test_the_batch_size_changes_nothing(batch_size, monkeypatch):
    frames, _ = square_clip(9)
    expected = with_flow().segment_chunk(frames)
    monkeypatch.setattr(flow_module, "_BATCH_SIZE", batch_size)
    found = with_flow().segment_chunk(frames)
    assert found.grouping == replace(expected.grouping, score=found.grouping.score)
    assert found.grouping.score == pytest.approx(expected.grouping.score, abs=1e-9)
    assert torch.equal(torch.stack(list(found.segments)), torch.stack(list(expected.segments)))


def test_large_frames_go_in_smaller_batches():
    method = ColourMethod((36, 48))
    predictor_of(method).segment_chunk([np.zeros((1500, 2000, 3), np.uint8)] * 3)
    assert method.batches == [1, 1, 1]


def test_frames_without_optical_flow_still_count():
    chunk = predictor_of().segment_chunk(square_clip(8)[0])
    assert (chunk.evidence.num_frames, chunk.grouping.segments) == (8, (1,))


def test_frames_too_small_for_the_estimator_are_enlarged():
    frames, _ = square_clip(4, height=28, width=60)
    assert FlowConfig(side_px=60).resize(frames[0]).shape == (3, 32, 60)
    assert with_flow(ColourMethod((28, 60))).segment_chunk(frames).grouping.rule == "motion"


@pytest.mark.slow
def test_callbacks_get_every_batch_once():
    batches = []
    counts = []
    with_flow().segment_chunk(
        square_clip(17)[0],
        on_batch=lambda batch, output: batches.append((batch.start, len(output.probabilities))),
        on_frames=counts.append,
    )
    assert (batches, counts) == ([(0, 8), (8, 8), (16, 1)], [8, 16, 17])


@pytest.mark.slow
def test_memory_holds_two_batches_and_the_frames_of_the_gaps():
    alive = weakref.WeakValueDictionary()
    most = 0

    def stream():
        nonlocal most
        for index, frame in enumerate(square_clip(60, height=32, width=48)[0]):
            alive[index] = own = frame.copy()
            most = max(most, len(alive))
            yield own

    with_flow(ColourMethod((16, 24))).segment_chunk(stream())
    assert most <= 8 + 8 + 3


def test_duplicate_frames_get_the_result_of_the_frame_that_they_repeat():
    frames, masks = square_clip(3)
    predictor = predictor_of()
    order = [0, 0, 1, 2, 2]
    chunk = predictor.segment_chunk(frames)
    found = predictor.render([chunk], [frames[index] for index in order], duplicates={1, 4})
    assert all(np.array_equal(each.mask, masks[index]) for each, index in zip(found, order, strict=True))
    with pytest.raises(MissingFramesError):
        list(predictor.render([chunk], frames[:2]))


def test_the_spool_keeps_16_bits_and_can_be_pickled():
    probabilities = torch.rand(5, 3, 7, 9, generator=torch.Generator().manual_seed(0))
    spool = pickle.loads(pickle.dumps(ProbabilitySpool(probabilities[:2])))
    spool.extend(probabilities[2:])
    for index in (4, 0, 2):
        assert (spool[index] - probabilities[index]).abs().max() <= 0.5 / 65535 + 1e-7
    with pytest.raises(IndexError):
        spool[5]


@pytest.mark.parametrize(("as_jpeg", "tolerance"), [(False, 0), (True, 2)])
def test_a_slice_of_stored_frames_outlives_the_whole(as_jpeg, tolerance):
    frames = [np.full((9, 14, 3), (40 * n, 200, 10), np.uint8) for n in range(6)]
    spool = FrameSpool(as_jpeg=as_jpeg)
    for frame in frames:
        spool.append(frame)
    spool = spool[1:][::2]
    assert np.abs(np.stack(list(spool)).astype(int) - frames[1::2]).max() <= tolerance


def test_errors_pass_through():
    def broken():
        yield square_clip(1)[0][0]
        raise OSError("disk gone")

    with pytest.raises(OSError, match="disk gone"):
        with_flow().segment_chunk(broken())
    with pytest.raises(InputError, match="no frames"):
        with_flow().segment_chunk([])
