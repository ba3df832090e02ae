"""The pseudo-labels of a detector, from a preset or from a trained model."""

import shutil

import pytest

from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.errors import ConfigError, DatasetError, WeightsError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.publish import publish
from tasks.experiment.config import load_experiment
from tasks.labelling import label_datasets
from tasks.registry.model_files import load_model
from tasks.training.data.teachers import teacher_files
from tasks.training.driver.continuation import inherited_overrides
from tasks.training.driver.train import train, with_weight_hashes
from tasks.weights.bundled import GWM_MODEL, THINGS_MODEL
from tests.tasks.support import training_data
from tests.tasks.support.training_data import local_settings, textured_frame, write_clip, write_dataset

pytestmark = pytest.mark.slow


def taught_by(teacher):
    return load_experiment("detector", EXPERIMENTS, [f"teacher.preset={teacher}"])


@pytest.fixture
def dataset(tmp_path, monkeypatch):
    monkeypatch.setattr(training_data, "frame_of", textured_frame)
    return write_dataset(tmp_path / "dataset", num_frames=(10,), gaps=())  # it needs no optical flow


def test_only_new_footage_is_labelled(dataset, tmp_path):
    def label():
        return label_datasets(taught_by("no-features-quick"), [open_dataset(dataset).pin], local_settings(tmp_path))

    assert label() == 10
    publish(dataset, write_clip(tmp_path / "dataset", 1, 12, ()))
    assert [label(), label()] == [12, 0]


def test_missing_pseudo_labels_and_a_missing_teacher_are_explained(dataset, tmp_path):
    with pytest.raises(WeightsError, match=r"--set teacher\.preset=no-features"):
        label_datasets(taught_by("default"), [open_dataset(dataset).pin], local_settings(tmp_path))
    with pytest.raises(DatasetError, match="gwm train and gwm retrain compute them"):
        train(taught_by("default"), dataset, None, local_settings(tmp_path))


@pytest.mark.usefixtures("pretrained_weights")
def test_a_trained_model_is_a_teacher_while_its_weights_stay(dataset, tmp_path):
    settings = local_settings(tmp_path)
    teacher = shutil.copytree(GWM_MODEL, tmp_path / "teacher")
    experiment = with_weight_hashes(taught_by(teacher), settings)
    assert experiment.teacher.preset.endswith(load_model(str(teacher)).weights_sha256)
    assert label_datasets(experiment, [open_dataset(dataset).pin], settings) == 10
    assert [each.name[:6] for each in (tmp_path / "dataset/pseudo_labels").iterdir()] == ["model-"]
    assert inherited_overrides(experiment, taught_by("default")) == [("teacher.preset", str(teacher))]

    shutil.copytree(THINGS_MODEL, teacher, dirs_exist_ok=True)
    with pytest.raises(ConfigError, match="has been replaced"):
        teacher_files(experiment.teacher.preset, settings)


@pytest.mark.parametrize("name", ["defualt", "realtime"])
def test_a_wrong_teacher_is_explained(name, tmp_path):
    with pytest.raises(ConfigError, match=f"teacher {name}: expected default, quick"):
        with_weight_hashes(taught_by(name), local_settings(tmp_path))
