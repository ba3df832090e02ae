"""Which frames the gate scores, what its score rewards, and what its page shows."""

import cv2
import numpy as np
import pytest

from model.metrics.quality import mask_quality
from model.video.change import changes_in
from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.keyframes import training_views
from tasks.dataset.pseudo_labels import write_pseudo_labels
from tasks.experiment.config import load_experiment
from tasks.promotion.compare import Comparison
from tasks.promotion.excerpts import Segmented, choose_excerpts
from tasks.promotion.scoring import CueExtractor, near_subject, score_masks
from tasks.promotion.verdict import ADDED, REMOVED, difference_picture
from tasks.registry.model_files import read_model_files
from tasks.registry.registry import realtime_files
from tasks.training.data.teachers import teacher_key
from tasks.training.plans import plan_training
from tasks.weights.bundled import GWM_MODEL
from tests.tasks.support.training_data import local_settings, textured_frame, write_dataset


@pytest.mark.slow
def test_excerpts_last_ten_seconds_and_no_scored_frame_was_trained_on(tmp_path):
    pins = [open_dataset(write_dataset(tmp_path, num_frames=(330, 40, 1), gaps=())).pin]
    plan = plan_training(load_experiment("gwm", EXPERIMENTS))
    excerpts, is_held_out = choose_excerpts(plan, pins, max_excerpts=48, num_scored=8)
    assert is_held_out
    assert {len(each.frames) for each in excerpts} == {250, 40}
    views = [view for window in plan.windows(pins).training for view in training_views(window)]
    trained = {(view.window.clip.key, view.frame + gap) for view in views for gap in (0, 2)}
    for excerpt in excerpts:
        assert len(set(excerpt.scored) & set(excerpt.frames)) == 8
        assert not trained & {(excerpt.window.clip.key, frame) for frame in excerpt.scored}


def discs(frame):
    """Return a frame and the masks of its three textured discs, of which the last stands still."""
    texture = cv2.resize(np.random.default_rng(0).integers(0, 90, (32, 56, 3), np.uint8), (448, 256))
    image = texture + 40
    masks = []
    for column, row, speed in ((90, 70, 5), (330, 180, -5), (380, 50, 0)):
        mask = cv2.circle(np.zeros((256, 448), np.uint8), (column + speed * frame, row), 40, 1, -1) > 0
        image[mask] = (np.roll(texture, speed * frame, 1) + np.uint8([160, 0, 0]))[mask]
        masks.append(mask)
    return image, masks


def cues_of(image_at, labels, with_features=False):
    changes = changes_in(map(image_at, range(-7, 10)), [8], 10.0)
    return CueExtractor(with_features=with_features)(lambda frames: [*map(image_at, frames)], [1], labels, changes)


def test_a_faint_object_counts_although_the_teacher_has_none():
    def faint(frame):
        return np.random.default_rng(frame + 7).normal(90 + 0.06 * discs(frame)[0], 1.5).astype(np.uint8)

    first, second, still = (mask[None] for mask in discs(1)[1])
    nothing = np.zeros_like(first)
    cues = cues_of(faint, nothing)
    scores = [score_masks(masks, cues) for masks in (still, nothing, first, first | second)]
    assert scores == sorted(set(scores))
    assert scores[1] == 0


@pytest.mark.parametrize("with_features", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_model_wins_by_a_moving_object_that_its_teacher_misses(with_features, request):
    if with_features:
        request.getfixturevalue("pretrained_weights")
    first, second, still = (mask[None] for mask in discs(1)[1])
    cues = cues_of(lambda frame: discs(frame)[0], first, with_features)
    both = first | second
    wide = cv2.dilate(both[0].astype(np.uint8), np.ones((11, 11)))[None] > 0
    for wrong in (first, both | still, wide, ~both, np.ones_like(both), np.zeros_like(both)):
        assert mask_quality(wrong, cues) < mask_quality(both, cues) - 0.05


def test_for_the_subject_a_model_loses_by_another_moving_object():
    first, second, _ = (mask[None] for mask in discs(1)[1])
    cues = near_subject(cues_of(lambda frame: discs(frame)[0], first), first)
    assert mask_quality(first | second, cues) < mask_quality(first, cues) - 0.05


@pytest.mark.usefixtures("pretrained_weights")
@pytest.mark.parametrize("preset", ["gwm", "subject"])
def test_the_gate_runs_both_models_on_the_task_of_the_training(tmp_path, preset):
    pins = [open_dataset(write_dataset(tmp_path, num_frames=(16,) * 2, gaps=())).pin]
    head = read_model_files(str(GWM_MODEL))
    gate = Comparison(head, plan_training(load_experiment(preset, EXPERIMENTS)), pins, Settings())
    assert {gate.spec(model).preset.is_for_subject for model in (head, None)} == {preset == "subject"}


@pytest.mark.slow
def test_a_clear_outcome_needs_few_excerpts_and_the_teacher_does_not_run_again(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.tasks.support.training_data.frame_of", textured_frame)
    pins = [open_dataset(write_dataset(tmp_path, num_frames=(16,) * 10, gaps=())).pin]
    plan = plan_training(load_experiment("detector", EXPERIMENTS, ["teacher.preset=no-features-quick"]))
    for window in plan.windows(pins).windows:
        ids = np.stack([(textured_frame(0, frame)[..., 0] == 240) for frame in window.frames]).astype(np.uint8)
        write_pseudo_labels(window, teacher_key(plan.teacher), 255 * ids, ids=ids.astype(np.uint16))
    segmented = []

    def find_nothing(spec, excerpts, settings, on_segmented):
        segmented.extend(excerpts)
        labels = (each.read_labels(teacher_key(plan.teacher)) for each in excerpts)
        return [Segmented(masks=each.masks & False, ids=[0 * ids for ids in each.ids]) for each in labels]

    monkeypatch.setattr("tasks.promotion.compare.segment_excerpts", find_nothing)
    gate = Comparison(realtime_files(), plan, pins, local_settings(tmp_path))
    evidence, _ = gate.against(None)
    assert (len(gate.excerpts), len(segmented), len(evidence.clips)) == (10, 8, 8)
    assert {(clip.challenger.recall, clip.champion.recall) for clip in evidence.clips} == {(0, 1)}
    # eight missed boxes beside the pseudo-count of eight
    assert {(clip.challenger.objects, clip.champion.objects) for clip in evidence.clips} == {(8 / (8 + 8), 1)}


def test_added_and_removed_pixels_have_colours_of_their_own():
    image, (removed, kept, added) = discs(0)
    picture = difference_picture(image, removed | kept, kept | added)
    assert np.array_equal((picture == ADDED).all(2), added)
    assert np.array_equal((picture == REMOVED).all(2), removed)
