"""Training in two stages: the first is shared with plain trainings, the second survives being killed."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import torch

from model.networks.backbones import DinoKeys
from model.refinement import RefinementConfig
from model.weights import save_state_dict
from pipelines.resolve import TrainingRequest, resolve
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import load_model
from tasks.training.driver.train import train, train_stages
from tasks.training.loop.roles import foreground_finder
from tasks.training.state.run_folder import TrainingProgress, discard_training
from tests.tasks.support.moving_square import ColourMethod, loaded, square_clip, write_davis
from tests.tasks.support.small_footage import ingest_here
from tests.tasks.support.training_data import local_settings, tiny_experiment, write_dataset
from tests.tasks.training.test_train import Interrupt, curves


def refine(model, dataset, version, settings, overrides=()):
    request = TrainingRequest(datasets=[(dataset, version)], refined_model=model, overrides=overrides)
    return train_stages(resolve(request, settings), settings)


@pytest.fixture(autouse=True)
def _small_affinity_matrix(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("model.foreground.similarity._MAX_GRID", (8, 14))


def refined(**settings: Any) -> ExperimentConfig:
    refinement = RefinementConfig(enabled=True, step_share=0.5, rate_share=0.2, **settings)
    return tiny_experiment(checkpoint_every=2).model_copy(update={"refinement": refinement})


@pytest.mark.slow
def test_a_model_is_trained_then_refined_and_a_killed_refinement_continues(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(8, 1, 2, 7))  # one frame, and one pair at gap 1
    settings = local_settings(tmp_path / "home")
    with pytest.raises(KeyboardInterrupt):
        train(refined(), dataset, None, settings, on_progress=Interrupt(16))
    first = train(tiny_experiment(checkpoint_every=2), dataset, None, settings)
    assert first.already_finished  # the first stage is the training without refinement

    seen: list[TrainingProgress] = []
    result = train(refined(), dataset, None, settings, on_progress=seen.append)
    assert [(progress.step, progress.num_steps) for progress in seen] == [(16, 18), (18, 18)]
    assert (result.num_steps, result.resumed_from_step) == (6, 2)
    found = curves(settings, result.run_id)
    assert [step for step, _ in found["train/refinement"]] == [2, 4, 6]
    assert max(rate for _, rate in found["train/learning_rate"]) < 0.2 * 3e-3
    model = load_model(result.model_uri)
    assert model.experiment == refined()
    assert model.provenance.initial_model == first.model_uri

    unbroken = refine(
        first.model_uri,
        dataset,
        None,
        settings,
        overrides=["refinement.step_share=0.5", "refinement.rate_share=0.2"],
    )
    assert unbroken.resumed_from_step == 0
    assert unbroken.metrics == result.metrics
    assert load_model(unbroken.model_uri).weights_sha256 == model.weights_sha256
    discard_training(result.model_uri)  # with its first stage
    assert [folder.name for folder in Path(settings.runs_root).iterdir()] == [unbroken.training_id]


@pytest.mark.slow
def test_a_constraint_may_follow_a_refinement_without_it(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    settings = local_settings(tmp_path / "home")
    by_crf = train(refined(), dataset, None, settings)
    seen: list[TrainingProgress] = []
    last = train(refined(constraint="cut", crf_first=True), dataset, None, settings, on_progress=seen.append)
    assert load_model(last.model_uri).provenance.initial_model == by_crf.model_uri  # done before, so not repeated
    assert (seen[-1].step, seen[-1].num_steps) == (24, 24)  # 12 without refinement, and twice 6

    again = refine(
        str(load_model(by_crf.model_uri).provenance.initial_model),
        dataset,
        None,
        settings,
        overrides=[
            "refinement.step_share=0.5",
            "refinement.rate_share=0.2",
            "refinement.constraint=cut",
            "refinement.crf_first=true",
        ],
    )
    assert load_model(again.model_uri).weights_sha256 == load_model(last.model_uri).weights_sha256


@pytest.mark.slow
@pytest.mark.parametrize("constraint", ["match", "cut"])
def test_the_constraint_can_use_dino_features(constraint: str, tmp_path: Path) -> None:
    weights = tmp_path / "dino.safetensors"
    save_state_dict(DinoKeys(channels=64, num_blocks=1, num_heads=1).vit.state_dict(), weights)
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    settings = local_settings(tmp_path / "home")
    first = train(tiny_experiment(), dataset, None, settings)
    sets = [f"refinement.constraint={constraint}", "refinement.features=dino", f"refinement.feature_weights={weights}"]
    refined = refine(first.model_uri, dataset, None, settings, overrides=sets)
    assert refined.metrics["train/refinement"] >= 0


def test_the_foreground_of_a_clip_is_what_moves_in_it(tmp_path: Path) -> None:
    root = write_davis(tmp_path / "davis", {"dog": square_clip(6)})
    reader = FrameReader(open_dataset(ingest_here(root, str(tmp_path / "dataset"))))
    find = foreground_finder(loaded(ColourMethod()), reader)
    assert torch.equal(find(0), torch.tensor([0.0, 1.0, 0.0]))
    assert find(0) is find(0)


def test_a_clip_too_short_for_optical_flow_is_judged_by_appearance(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(1,))
    find = foreground_finder(loaded(ColourMethod()), FrameReader(open_dataset(dataset)))
    assert torch.equal(find(0), torch.tensor([0.0, 1.0, 0.0]))
