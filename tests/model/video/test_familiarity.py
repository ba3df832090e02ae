"""A trained model is applied only to footage that resembles its training footage."""

from __future__ import annotations

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch

from model.methods import build_method
from model.methods.base import TrainingViews
from model.video import presets
from model.video.cache import MeasurementCache
from model.video.familiarity import UNFAMILIAR, is_unfamiliar
from model.video.masks import as_tensor
from model.weights import fit_state_dict, load_state_dict
from pipelines.runtime.environment import EXPERIMENTS
from tasks.experiment.config import load_experiment
from tasks.prediction.spec import PredictorSpec
from tasks.registry.model_files import Provenance, save_model
from tasks.storage.location import location
from tasks.weights.bundled import GWM_MODEL
from tests.model.video.staged_clips import CLIPS
from tests.model.video.test_plans import ALL_FACTS


@pytest.mark.parametrize("facts", ALL_FACTS)
def test_unfamiliar_footage_gets_the_steps_of_the_default_pipeline(facts):
    assert presets.GUIDED.pipeline._plan(replace(facts, is_unfamiliar=True)) == presets.DEFAULT.pipeline._plan(facts)


def test_the_oldest_views_are_forgotten():
    first, second = torch.eye(2)[:, None, None, None]
    views = TrainingViews(2)
    views.add(first)
    assert (views.resemble(first), views.resemble(second)) == (True, False)
    views.add(second.expand(len(views.descriptors) - 1, -1, -1, -1))
    assert views.resemble(first)
    views.add(second)
    assert not views.resemble(first)


def test_a_head_that_was_stored_without_views_loads():
    method = build_method(load_experiment("gwm", EXPERIMENTS).method)
    stored = {name: value + 1 for name, value in method.state_dict().items() if not name.startswith("_views.")}
    fit_state_dict(method, stored, source="stored")
    assert method._views.is_empty
    assert method.network.embed.weight_change.eq(1).all()


def stripes():
    columns = np.arange(224) // 8 % 2 * 255
    return cv2.merge([np.tile(columns, (128, 1)).astype(np.uint8)] * 3)


def blind_predictor(folder, trained_on):
    """Return a predictor whose model finds nothing, and which has had a training step on an image, if one is given."""
    experiment = load_experiment("gwm", EXPERIMENTS, ["method.dino.decoder=upsampling"])
    method = build_method(experiment.method)
    fit_state_dict(method, load_state_dict(GWM_MODEL / "model.safetensors"), source="bundled")
    method.network.embed.bias_change.data[-1] = -100
    save_model(location(folder), method, experiment=experiment, provenance=Provenance())
    predictor = PredictorSpec.choose(str(folder)).load().predictor
    if trained_on is not None:
        model = predictor.networks.cue
        sample = model.network.prepare(as_tensor(trained_on), experiment.method.image_size)
        sample["flow"] = torch.zeros(2, *experiment.method.flow_size)
        model.training_loss({name: value[None] for name, value in sample.items()})
    return predictor


@pytest.mark.usefixtures("pretrained_weights")
@pytest.mark.parametrize("clip", ["image", "burst"])
def test_a_model_of_another_field_gives_the_masks_of_the_default_pipeline_and_says_so(clip, tmp_path):
    frames, _ = CLIPS[clip].render()
    cache = MeasurementCache()
    predictors = (PredictorSpec.choose().load().predictor, blind_predictor(tmp_path, stripes()))
    rate = CLIPS[clip].frame_rate
    expected, found = (each.with_cache(cache).segment_chunk(frames, frame_rate=rate) for each in predictors)
    assert np.any(list(expected.tracks.ids))
    assert np.array_equal(list(found.tracks.ids), list(expected.tracks.ids))
    assert (expected.flagged_frames, found.flagged_frames) == ({}, {UNFAMILIAR: len(frames)})


@pytest.mark.usefixtures("pretrained_weights")
@pytest.mark.parametrize("has_views", [True, False])
def test_a_model_is_used_on_its_own_footage_and_on_any_if_it_has_no_views(has_views, tmp_path):
    (image,), _ = CLIPS["image"].render()
    predictor = blind_predictor(tmp_path, image[:, ::-1].copy() if has_views else None)
    (found,) = predictor.predict([image], 1.0)
    assert not found.ids.any()
    assert not is_unfamiliar([np.zeros_like(image), stripes(), image], predictor.networks)
