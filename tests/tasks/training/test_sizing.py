"""A detector's batch follows the workers that it really gets."""

import pytest
import torch

from pipelines.resolve import TrainingRequest, resolve
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import load_experiment
from tasks.storage.location import location
from tasks.training.driver import ray_train, train
from tasks.training.driver.continuation import inherited_overrides
from tasks.training.driver.train import train_stages
from tasks.training.loop import loop
from tasks.training.loop.loop import WorkerContext, training_loop
from tasks.training.state.run_folder import RunFolder, Training
from tests.tasks.support.training_data import write_dataset

LEGACY_SIZE = ["optimisation.global_batch_size=192", "teacher.steps_per_keyframe=24", "method.width=2"]


class Seen(Exception):  # noqa: N818
    """Ends a training as soon as the value of interest is known."""


def seen_in(module, name, call):
    """Return the arguments with which ``call`` reaches a function."""

    def stop(*arguments, **_):
        raise Seen(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, name, stop)
        with pytest.raises(Seen) as raised:
            call()
    return raised.value.args


@pytest.fixture
def dataset(tmp_path):
    return write_dataset(tmp_path / "dataset", num_frames=(12,))


def job_of(dataset, *overrides, **settings):
    run = resolve(TrainingRequest(datasets=[(dataset, None)], preset="detector", overrides=overrides), load_settings())
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(train, "with_mlflow_run", lambda job: job)
        chosen = load_settings().model_copy(update=settings)
        return seen_in(train, "_failure_recorded", lambda: train_stages(run, chosen))[0]


def size_on(job, device, num_workers):
    """Return the batch, the width and the steps that the loop of such workers runs."""
    worker = WorkerContext(device=torch.device(device), world_size=num_workers)
    threads = torch.get_num_threads()
    config = seen_in(loop, "_agreed_checkpoint", lambda: training_loop(job, worker))[0].experiment
    torch.set_num_threads(threads)
    return config.optimisation.global_batch_size, config.method.width, config.optimisation.num_steps


@pytest.mark.parametrize(
    ("workers", "num_gpus", "are_usable", "device", "most", "batch"),
    [
        (8, 0, True, "cuda", 8, 192),  # the autoscaler adds them
        (1, 8, True, "cuda", 1, 24),
        (None, 8, False, "cpu", 1, 12),
        (None, 0, True, "cpu", 1, 12),  # another training's GPUs have gone
        (None, 4, True, "cuda", 4, 96),
        (None, 32, True, "cuda", 24, 192),
    ],
)
def test_the_batch_fits_the_workers(dataset, monkeypatch, workers, num_gpus, are_usable, device, most, batch):
    job = job_of(dataset, train_workers=workers, ray_address="auto", ray_adds_gpus=True, device="auto")
    monkeypatch.setattr(ray_train, "read_nodes", lambda: {"head": {"CPU": 8}, "gpus": {"GPU": num_gpus}})
    monkeypatch.setattr(ray_train, "read_claims", lambda pending: [])
    monkeypatch.setattr(ray_train, "nodes_with_unusable_gpus", lambda *_: [] if are_usable else ["gpus"])
    for name in ("gather_gpus", "check_paths"):
        monkeypatch.setattr(ray_train, name, lambda *_: None)
    sent, scaling, *_ = seen_in(ray_train, "_fit", lambda: ray_train.train_on_ray(job, None))
    assert (scaling.use_gpu, scaling.max_workers) == (device == "cuda", most)
    assert size_on(sent, device, most) == (batch, 1, 306)
    assert size_on(sent, "cuda", 2) == (48, 1, 306)  # after a restart with other workers


def test_a_chosen_batch_stays(dataset):
    job = job_of(dataset, "optimisation.global_batch_size=12", "method.width=2")
    assert size_on(job, "cuda", 4) == size_on(job, "cpu", 1) == (12, 2, 306)


def test_a_legacy_training_from_gpus_resumes_with_the_batch_of_a_cpu(dataset, monkeypatch):
    legacy = load_experiment("detector", EXPERIMENTS, LEGACY_SIZE)
    folder = RunFolder(root=location(load_settings().runs_root) / "detector-v0-0123456789ab")
    folder.agree(Training(experiment=legacy, datasets=(open_dataset(dataset).pin,)))
    monkeypatch.setattr("tasks.training.driver.upgrade.latest_checkpoint", lambda folder: "step 200")
    job = job_of(dataset)
    assert job.training_id == folder.root.name
    assert size_on(job, "cpu", 1) == (12, 2, 1200)


@pytest.mark.parametrize(("overrides", "inherited"), [(LEGACY_SIZE, {}), (["method.width=2"], {"method.width": 2})])
def test_a_retraining_keeps_only_a_width_that_the_user_chose(overrides, inherited):
    champion, preset = (load_experiment("detector", EXPERIMENTS, each) for each in (overrides, []))
    assert dict(inherited_overrides(champion, preset)) == inherited
