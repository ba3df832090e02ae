"""What fine-tuning learns about a camera: its kinds of objects, their perspective, and crowds of them."""

import numpy as np
import pytest
import torch

from model.masks import resize_linear
from model.methods.realtime import Student, StudentConfig
from model.networks.instance_network import InstanceNetwork
from tasks._legacy.student.camera_objects import View, camera_kinds, cameras_of, view_of
from tasks.experiment import OptimisationConfig
from tasks.footage.rendering.cameras import Material, Specimen, camera_crowd
from tasks.prediction import bundled_instances
from tasks.training.data import FineTuning, detection_quality

SIZE = (128, 192)


def plate(seed: int):
    return resize_linear(np.random.default_rng(seed).integers(60, 160, (16, 24, 3), np.uint8), SIZE)


def track(aspect: float, slope: float) -> list[Specimen]:
    sprite = np.full((40, round(40 * aspect), 4), 255, np.uint8)
    return [Specimen(sprite, slope * row, row) for row in range(60, 120, 6)]


def test_only_objects_that_travel_are_cut_out() -> None:
    masks = np.zeros((10, *SIZE), bool)
    for time, mask in enumerate(masks):
        mask[20:40, 10 + 4 * time : 30 + 4 * time] = mask[80:100, 150:170] = True
    images = [np.where(mask[..., None], np.uint8(230), plate(0)) for mask in masks]
    (found,) = view_of(images, masks, 10.0, (64, 96)).tracks
    assert {each[1:] for each in found} == {(10, 20)}


def test_people_and_cars_are_kinds_and_a_pair_is_left_out_but_not_a_lorry() -> None:
    person = track(0.35, 0.3)
    pair = track(0.65, 0.3)
    car = track(2, 0.2)
    lorry = track(3, 0.4)
    people, vehicles = camera_kinds([*[person] * 3, pair, *[car] * 5, lorry])
    assert (len(people.specimens), len(vehicles.specimens)) == (30, 60)
    assert (people.slope, vehicles.slope) == pytest.approx((0.3, 0.2))


def test_cameras_are_told_apart_by_their_view_and_not_by_its_light() -> None:
    views = [View(each, [track(0.35, 0.3)]) for each in (plate(0), plate(1), plate(0) // 2)]
    assert [len(camera.plates) for camera in cameras_of([*views, View(plate(2), [])])] == [2, 1]


def test_crowds_keep_the_perspective() -> None:
    (camera,) = cameras_of([View(plate(0), [track(0.35, 0.3)])])
    rng = np.random.default_rng(0)
    _, top, _, bottom = np.vstack([camera_crowd(rng, camera).boxes[1:] for _ in range(40)]).T
    is_whole = (top > 0) & (bottom < SIZE[0])
    assert np.quantile(1 - top[is_whole] / bottom[is_whole], [0.25, 0.75]) == pytest.approx(0.3, abs=0.025)


def test_a_damaged_detector_has_a_lower_quality(monkeypatch) -> None:
    monkeypatch.setattr("tasks._legacy.student.detection_quality._NUM_SCORED", 20)
    torch.manual_seed(0)
    (camera,) = cameras_of([View(plate(0), [track(1, 0.4)])])
    bundled, untrained = detection_quality([bundled_instances(), InstanceNetwork(for_cameras=True).eval()], camera)
    assert untrained + 0.2 < bundled <= 1


def test_only_the_last_step_moves_the_detector_back_to_the_bundled_weights() -> None:
    student = Student(StudentConfig(network="causal", crowds=1, episode_frames=1, bundled_fraction=0.25))
    training = FineTuning(student, Material(photos=[plate(0)]))
    weight = student.instances.head.weight.detach().zero_()
    for _, batch in training.batches(OptimisationConfig(num_steps=2, global_batch_size=1), 0):
        training(batch)
        training.after_step()
        assert not weight.any()
    training.finish()
    torch.testing.assert_close(weight, 0.25 * bundled_instances().head.weight)
