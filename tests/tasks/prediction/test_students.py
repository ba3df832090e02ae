"""Real-time models that releases up to 0.5.0 trained."""

import numpy as np
import pytest
import torch

import gwm
from model.methods import build_method
from model.methods.realtime import RealtimeConfig
from model.video.camera import CameraEstimation
from model.video.foreground import ForegroundDetection, ForegroundDetector
from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.errors import InputError
from tasks.experiment.config import ExperimentConfig, load_experiment
from tasks.experiment.upgrade import upgraded
from tasks.prediction.networks import preset_of_method
from tasks.registry.model_files import Provenance, load_model, save_model, unpack_weights
from tasks.registry.registry import realtime_files
from tasks.served_model import ServedModel
from tasks.storage.location import location
from tasks.training.driver.continuation import inherited_overrides
from tasks.training.driver.train import train
from tasks.watch.models import load_watch_model
from tests.tasks.support.training_data import HEIGHT, WIDTH, local_settings, square_of, textured_frame, write_dataset


def saved(folder, **settings):
    """The bundled network with a changed bias, and a random instance network if it has one."""
    experiment = ExperimentConfig(name="realtime", method=RealtimeConfig(**settings))
    method = build_method(experiment.method)
    method.load_state_dict(unpack_weights(realtime_files().weights, location(folder)), strict=False)
    method.network.cell_head.bias.data += 0.01
    save_model(location(folder), method, experiment=experiment, provenance=Provenance())
    return method


@pytest.mark.parametrize(
    ("stored", "name"),
    [({"crop_size": [128, 160]}, "first_student"), ({"network": "causal", "episode_frames": 2}, "realtime")],
)
def test_the_two_networks_are_told_apart_and_lose_the_settings_of_their_training(stored, name):
    record = {"name": "realtime", "method": {"name": "realtime", "max_pixels": 5000, **stored}}
    method = ExperimentConfig.model_validate(upgraded(record | {"optimisation": {"compile": False}})).method
    assert (method.name, method.max_pixels) == (name, 5000)


@pytest.mark.slow
@pytest.mark.parametrize("sees_faint", [False, True])
def test_the_network_of_a_student_decides_how_sure_its_objects_must_be(sees_faint, tmp_path):
    saved(tmp_path, sees_faint=sees_faint)
    watched = load_watch_model(str(tmp_path), local_settings(tmp_path))
    networks = gwm.Predictor.from_pretrained(tmp_path)._loaded.predictor.networks
    for network, faint in ((watched.network, watched.faint), (networks.foreground, networks.faint)):
        for image in (textured_frame(0, 0), 100 + textured_frame(0, 0) // 8):
            detector = ForegroundDetector(network, ForegroundDetection(), CameraEstimation(), faint=faint)
            small = ForegroundDetection().resize(image)
            assert [detector.update(small, 0.04) for _ in range(2)][-1].is_hazy == sees_faint


@pytest.mark.slow
def test_a_student_streams_and_serves_with_its_own_weights(tmp_path):
    method = saved(tmp_path)
    predictor = gwm.Predictor.from_pretrained(tmp_path)
    assert torch.equal(predictor._loaded.predictor.networks.foreground.cell_head.bias, method.network.cell_head.bias)
    frames = np.stack([textured_frame(0, index) for index in range(16)])
    truth = np.zeros((HEIGHT, WIDTH), bool)
    truth[square_of(15)] = True
    *_, last = map(predictor.stream(24).update, frames)
    assert (last.mask & truth).sum() / (last.mask | truth).sum() > 0.6
    assert (ServedModel(load_model(str(tmp_path))).predict(frames)["masks"][-1] != last.mask).sum() <= 2


@pytest.mark.slow
def test_its_own_instance_network_is_used(tmp_path):
    own = saved(tmp_path, crowds=10).instances
    predictor = gwm.Predictor.from_pretrained(tmp_path)._loaded.predictor
    for user in (predictor.networks, load_watch_model(str(tmp_path), local_settings(tmp_path))):
        assert torch.equal(user.instances.head.weight, own.head.weight)


def test_a_student_passes_its_teacher_on_to_a_detector():
    student = ExperimentConfig(name="realtime", method=RealtimeConfig(teacher="quick"))
    assert inherited_overrides(student, load_experiment("realtime", EXPERIMENTS)) == [("teacher.preset", "quick")]


def test_a_student_of_sam2_is_not_label_free():
    assert preset_of_method(RealtimeConfig()).supervised_model is None
    assert preset_of_method(RealtimeConfig(teacher="default-sam2")).supervised_model == "SAM 2"


@pytest.mark.slow
def test_a_student_is_not_trained(tmp_path):
    student = ExperimentConfig(name="own", method=RealtimeConfig(), data={"gaps": [1]})
    with pytest.raises(InputError, match="--experiment realtime trains a detector"):
        train(student, write_dataset(tmp_path / "dataset"), None, local_settings(tmp_path))
