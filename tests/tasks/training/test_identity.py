"""A training belongs to its footage, and neither to the path of its dataset nor to that of its home."""

import shutil
from pathlib import Path

import pytest

from tasks.dataset.publish import publish
from tasks.registry.model_files import load_model
from tasks.registry.registry import resolve_model
from tasks.training.driver.train import train
from tests.tasks.support.training_data import GAPS, local_settings, tiny_experiment, write_clip, write_dataset


@pytest.mark.slow
def test_a_moved_home_keeps_its_models_and_a_rebuilt_dataset_gets_a_new_one(tmp_path):
    experiment = tiny_experiment(num_steps=1)
    dataset = write_dataset(tmp_path / "dataset", num_frames=(6,))
    first = train(experiment, dataset, None, local_settings(tmp_path / "old"), register_as="birds")
    weights = load_model(first.model_uri).weights_sha256

    settings = local_settings((tmp_path / "old").rename(tmp_path / "new home"))
    assert load_model(str(resolve_model("models:/birds/1", settings))).weights_sha256 == weights
    again = train(experiment, dataset, None, settings)
    assert again.already_finished
    assert load_model(again.model_uri).weights_sha256 == weights

    shutil.rmtree(dataset)
    publish(dataset, write_clip(Path(dataset), 1, 6, GAPS))
    second = train(experiment, dataset, None, settings, register_as="birds")
    assert second.dataset_version == first.dataset_version
    assert load_model(str(resolve_model("models:/birds/2", settings))).weights_sha256 != weights
    assert not (tmp_path / "old").exists()
