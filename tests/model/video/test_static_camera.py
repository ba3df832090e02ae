"""Background subtraction and multi-object tracking, on scenes whose objects are known."""

from __future__ import annotations

import cv2
import numpy as np
import pytest
import torch

from benchmarks.long_recording import traffic
from model.optical_flow.dis import DisEstimator
from model.video.background import estimate_background
from model.video.camera import CameraEstimation
from model.video.chunk import ChunkResult, Networks, Observer
from model.video.cues.motion import MotionSegmentation
from model.video.flow import FlowConfig
from model.video.spool import ProbabilitySpool
from model.video.tracking.detection import detect
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.multi_object import MultiObjectTracking
from model.video.tracking.tracker import Tracker, TrackerConfig
from tasks.prediction.networks import bundled_foreground, bundled_instances
from tasks.registry.model_files import load_motion_model
from tests.model.video.support import RATE, predictor_of, subtracted
from tests.model.video.support import shifted as moved
from tests.model.video.test_camera import views


def subtract(frames, prior=None):
    """Return the masks of background subtraction, or None for a moving camera."""
    change = subtracted(frames, prior, bundled_foreground())
    return (
        change and np.stack([cv2.resize(each.numpy(), frames[0].shape[1::-1]) for each in change.masks.groups()]) > 0.5
    )


def iou(masks, truth) -> float:
    return (masks & truth).sum() / (masks | truth).sum()


def test_the_plate_is_the_median_of_what_is_not_excluded() -> None:
    rng = np.random.default_rng(0)
    samples = rng.integers(0, 256, (9, 4, 6, 3), np.uint8)
    excluded = np.zeros((9, 4, 6), bool)
    excluded[:4, :2] = True
    excluded[:, 3] = True
    background = estimate_background(samples, excluded)
    assert np.array_equal(background.plate[:2], np.median(samples[4:, :2], 0))
    assert np.array_equal(background.plate[2:], np.median(samples[:, 2:], 0))
    assert background.support[:, 0].tolist() == [141, 141, 255, 0]


@pytest.mark.slow
@pytest.mark.parametrize("shake_px", [pytest.param(0, marks=pytest.mark.minutes), 2])
def test_small_objects_are_found_without_any_prior(shake_px: int) -> None:
    frames, ids = zip(*traffic(45, 4, speed_px=8), strict=True)
    shifts = np.random.default_rng(0).integers(-shake_px, shake_px + 1, (45, 2))
    masks = subtract([moved(frame, *shift) for frame, shift in zip(frames, shifts, strict=True)])
    assert iou(masks, np.stack([moved(each, *shift) > 0 for each, shift in zip(ids, shifts, strict=True)])) > 0.75


@pytest.mark.slow
def test_noise_and_changing_light_are_not_foreground() -> None:
    assert subtract([frame for frame, _ in traffic(20, 0, speed_px=8)]).mean() < 1e-4


@pytest.mark.slow
def test_an_object_that_stops_is_not_absorbed() -> None:
    clip = list(traffic(40, 1, speed_px=12))
    frames, truth = zip(*[*clip[:12], *[clip[12]] * 30], strict=True)
    truth = np.stack(truth) > 0
    masks = subtract(frames, torch.from_numpy(truth).float())
    assert iou(masks[-10:], truth[-10:]) > 0.7


@pytest.mark.slow
@pytest.mark.parametrize(("step_px", "stirs"), [(0, True), (1, False), (0, False)])
def test_a_close_up_is_left_to_the_refiner_unless_the_network_finds_it(step_px: int, stirs: bool) -> None:
    frames = np.full((12, 90, 160, 3), 128, np.uint8)
    truth = np.zeros((12, 90, 160), bool)
    frames[:, :8] = np.random.default_rng(0).integers(0, 256, (8, 160, 1))  # corners for the registration
    for time, (frame, mask) in enumerate(zip(frames, truth, strict=True)):
        mask[40:64, 30 + step_px * time : 54 + step_px * time] = True
        frame[mask] = np.random.default_rng(1).integers(0, 90, (24 * 24, 3))
    frames[7:, 42:50, 32:52] += np.uint8(60 * stirs)
    change = subtracted(list(frames), torch.from_numpy(truth).float(), bundled_foreground())
    assert bool(change.sharp_frames) == bool(step_px)
    masks = np.stack([cv2.resize(each.numpy(), (160, 90)) for each in change.masks.groups()])
    assert iou(masks > 0.5, truth) > 0.9 if step_px or stirs else masks.max() <= 0.5


@pytest.mark.slow
def test_flow_is_coarser_only_while_the_camera_is_static() -> None:
    frames = views([3 * max(0, time - 15) for time in range(22)])
    widths = []
    camera = CameraEstimation().estimate(frames, 8.0)
    config = FlowConfig(side_px=424, static_side_px=212)
    networks = Networks(segmenter=load_motion_model().method, flow_estimator=DisEstimator("light"))
    observer = Observer(on_batch=lambda batch, _: widths.extend([batch.flows[0][1].shape[-1]] * len(batch.flows)))
    flow, motion = MotionSegmentation().segment(frames, 8.0, camera, config, networks, observer)
    assert (widths[:8], widths[-6:]) == ([212] * 8, [424] * 6)
    speeds = [-float(flow.by_gap[1][time][0].median()) * 212 / flow.size[1] for time in (3, 18)]
    assert speeds == pytest.approx([0, 3], abs=0.1)
    assert len(motion.masks) == 22


def tracked(frames, truth, chunk_frames: int = 1000) -> np.ndarray:
    """Return the ids that the tracker gives to the true foreground."""

    def chunks():
        for start in range(0, len(frames), chunk_frames):
            masks = ProbabilitySpool(torch.from_numpy(truth[start : start + chunk_frames] > 0).float())
            camera = CameraEstimation().estimate(frames[start : start + chunk_frames], RATE)
            yield ChunkResult(
                segments=masks, tracks=MultiObjectTracking().track(masks, camera, RATE, bundled_instances())
            )

    return np.stack([each.ids for each in predictor_of().render(chunks(), frames)])


def pairs(truth, ids) -> set[tuple[int, int]]:
    return {divmod(int(code), 1 << 16) for code in np.unique(truth[ids > 0].astype(np.int64) << 16 | ids[ids > 0])}


@pytest.mark.minutes
def test_every_object_of_a_long_recording_has_one_id_of_its_own() -> None:
    frames, truth = zip(*traffic(450, 270, speed_px=12), strict=True)
    truth = np.stack(truth)
    ids = tracked(frames, truth, chunk_frames=200)
    assert 270 <= ids.max() <= len(pairs(truth, ids)) <= 275  # one that enters at a chunk boundary may count twice


def two_squares(columns, hidden=slice(0, 0)):
    """A red and a blue textured square at these columns in each frame. A pole hides the columns ``hidden``."""
    texture = cv2.GaussianBlur(np.random.default_rng(0).integers(0, 120, (16, 16, 1), np.uint8), (0, 0), 1)[..., None]
    frames = np.full((len(columns), 48, 160, 3), 128, np.uint8)
    truth = np.zeros((len(columns), 48, 160), np.uint8)
    for frame, ids, lefts in zip(frames, truth, columns, strict=True):
        for number, (left, top, colour) in enumerate(zip(lefts, (10, 16), ((130, 0, 0), (0, 0, 130)), strict=True), 1):
            frame[top : top + 16, left : left + 16] = texture + colour
            ids[top : top + 16, left : left + 16] = number
        frame[:, hidden] = 128
        ids[:, hidden] = 0
    return list(frames), truth


def test_ids_survive_a_crossing() -> None:
    frames, truth = two_squares([(4 + 3 * frame, 140 - 3 * frame) for frame in range(45)])
    ids = tracked(frames, truth)
    apart = [*range(18), *range(30, 45)]
    assert ids.max() == len(pairs(truth[apart], ids[apart])) == 2
    assert all(len(np.unique(each)) == 3 for each in ids)  # the merged blob is split


@pytest.mark.slow
def test_an_object_is_reidentified_after_an_occlusion() -> None:
    frames, truth = two_squares([(4 + 2 * frame, 142) for frame in range(55)], hidden=slice(50, 80))
    assert not (truth == 1).any((1, 2)).all()
    ids = tracked(frames, truth)
    assert ids.max() == len(pairs(truth, ids)) == 2


@pytest.mark.slow
def test_objects_that_enter_as_one_blob_are_divided_once_they_separate() -> None:
    """They stay together for longer than a lost track lives."""
    frames, truth = two_squares([(4 + frame, 16 + frame + max(0, frame - 50)) for frame in range(75)])
    ids = tracked(frames, truth)
    assert ids.max() == 2
    assert all(iou(ids[:15] == ids[-1][truth[-1] == n][0], truth[:15] == n) > 0.7 for n in (1, 2))


def online(frames, masks, seconds: float = 1 / RATE):
    """Return the objects that the online tracker shows in each frame."""
    tracker = Tracker(TrackerConfig())
    found = (detect(frame, mask, bundled_instances(), 0.0) for frame, mask in zip(frames, masks, strict=True))
    return [each.divide(tracker.update(each, np.zeros(2), seconds)) for each in found]


def test_a_speck_does_not_draw_a_track_out_of_a_shared_blob() -> None:
    frames, truth = two_squares([(40, max(52, 70 - frame)) for frame in range(26)])
    masks = truth > 0
    # a corner of the second square comes loose
    masks[-1, 27:32, 63:68] = False
    masks[-1, 29:32, 65:68] = True
    shown = online(frames, masks)
    assert all(shown[-1][number].area > 150 for number in (1, 2))


def test_a_track_whose_object_is_gone_gives_up_its_share_of_a_blob() -> None:
    frames, truth = two_squares([(40, max(52, 70 - frame)) for frame in range(44)])
    frames[28:] = [frames[0]] * 16
    truth[28:] = truth[0] == 1
    shown = online(frames, truth > 0)
    assert (len(shown[27]), len(shown[-1])) == (2, 1)


def test_a_new_track_survives_dropped_frames() -> None:
    """The first square moves by half its size per frame, and only every third frame arrives."""
    frames, truth = two_squares([(4 + 24 * frame, 142) for frame in range(5)])
    assert all(each.keys() == {1, 2} for each in online(frames, truth > 0, 3 / RATE))


@pytest.mark.slow
def test_ids_survive_a_pan_and_a_newcomer_gets_its_own() -> None:
    """Two squares walk slowly. The pan takes the first out of the view, and brings in a third."""
    lefts = np.cumsum([0] * 26 + [9] * 8 + [0] * 26)
    frames = views(lefts)
    truth = np.zeros((60, 120, 212), np.uint8)
    for time, (frame, ids) in enumerate(zip(frames, truth, strict=True)):
        for number, start in enumerate((20, 120, 235), 1):
            left = start + time // 3 - lefts[time]
            place = np.s_[50:62, max(0, left) : max(0, left + 8)]
            frame[place] = 20
            ids[place] = number
    ids = tracked(frames, truth)
    assert ids.max() == len(pairs(truth, ids)) == 3


@pytest.mark.slow
def test_fast_objects_without_texture_keep_their_ids() -> None:
    frames, truth = (np.stack(each) for each in zip(*traffic(60, 12, speed_px=12), strict=True))
    ids = tracked(list(np.broadcast_to(frames[0], frames.shape).copy()), truth)  # the optical flow is zero
    assert ids.max() == len(pairs(truth, ids)) == 12


@pytest.mark.slow
def test_an_object_keeps_its_id_while_a_pole_cuts_it_in_two() -> None:
    frames, truth = two_squares([(30 + frame, 142) for frame in range(45)], hidden=slice(52, 58))
    ids = tracked(frames, truth)
    assert ids.max() == len(pairs(truth, ids)) == 2


@pytest.mark.slow
def test_linking_outlasts_the_online_tracker() -> None:
    """The first square is hidden for 1.8 seconds."""
    frames, truth = two_squares([(4 + frame, 142) for frame in range(118)], hidden=slice(40, 98))
    ids = tracked(frames, truth)
    assert ids.max() == len(pairs(truth, ids)) == 2


@pytest.mark.parametrize("is_known", [False, True])
def test_a_track_that_stays_in_place_needs_the_other_cues(is_known: bool) -> None:
    frames, truth = two_squares([(4 + 2 * frame, 142) for frame in range(30)])
    tracking = MultiObjectTracking()
    masks = ProbabilitySpool(torch.from_numpy(truth > 0).float())
    tracks = tracking.track(masks, CameraEstimation().estimate(frames, RATE), RATE)
    kept = tracking.without_scenery(tracks, torch.from_numpy((truth == 2) & is_known).float(), RATE)
    assert np.array_equal(np.stack(list(kept.ids)) > 0, truth > 0 if is_known else truth == 1)


@pytest.mark.parametrize(
    ("first_frame", "change", "is_kept"), [(0, 1.0, True), (8, 4.0, True), (8, 1.0, False)], ids=str
)
def test_a_track_that_hardly_moves_in_a_brief_chunk_must_last_or_clearly_change(first_frame, change, is_kept):
    ids = np.zeros((25, 40, 40), np.uint16)
    for frame in range(first_frame, 25):
        ids[frame, 10:20, frame // 3 :][:, :10] = 1
    tracks = ChunkTracks(ids=ids, confidence={1: 0.8}, embeddings={})
    changes = {frame: np.full((20, 20), change, np.float32) for frame in (0, 12, 24)}
    kept = MultiObjectTracking().without_scenery(tracks, torch.zeros(25, 4, 4), 25.0, changes)
    assert bool(kept.confidence) == is_kept
