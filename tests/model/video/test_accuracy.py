"""The default pipeline with the real DINOv2 reaches a minimum J with each plan, and needs each step to do so."""

from __future__ import annotations

from collections import defaultdict
from functools import cache
from unittest.mock import patch

import numpy as np
import pytest
import torch

from model.masks.resize import resize_area
from model.video import presets
from model.video.cache import MeasurementCache
from model.video.masks import as_tensor
from model.video.pipelines import Default
from model.video.predictor import VideoPredictor
from tasks.prediction.spec import PredictorSpec
from tasks.weights.bundled import GWM_MODEL
from tests.model.video.staged_clips import CLIPS
from tests.model.video.test_plans import ALL_FACTS

pytestmark = [pytest.mark.usefixtures("pretrained_weights"), pytest.mark.timeout(900)]

MINIMUM_J = {
    ("default", "image"): 0.83,
    ("default", "two stills"): 0.93,
    ("default", "burst"): 0.9,
    ("default", "time lapse"): 0.89,
    ("default", "small object"): 0.79,
    ("default", "pause"): 0.83,
    ("default", "weak motion"): 0.92,
    ("default", "camouflage"): 0.7,
    ("default", "static"): 0.78,
    ("default", "slow object"): 0.9,
    ("default", "static with a pan"): 0.9,
    ("default", "long static"): 0.8,
    ("default", "long close-up"): 0.8,
    ("default", "faint"): 0.4,
    ("default", "moving part"): 0.85,
    ("default", "turntable"): 0.8,
    ("bundled", "image"): 0.85,
    ("bundled", "small object"): 0.79,
    ("bundled", "static"): 0.78,
    ("bundled", "long static"): 0.8,
    ("vans", "van and scenery"): 0.88,
}

CORE_MINUTES = {"long close-up": 2, "static with a pan": 2} | dict.fromkeys(
    ("time lapse", "small object", "pause", "weak motion", "camouflage", "slow object", "turntable"), 1
)
"""Of the clips whose tests count as long."""

NEEDED_FOR = {
    "SeedFromObjectness": ("default", "two stills"),
    "KeepChangedSeeds": ("default", "two stills"),
    "SeedFromMotion": ("default", "camouflage"),
    "SeedFromPlate": ("default", "slow object"),
    "SeedInPlace": ("default", "moving part"),
    "CompleteByAppearance": ("default", "two stills"),
    "SubtractPlate": ("default", "static"),
    "SubtractSampledPlate": ("default", "long static"),
    "AddSmallObjects": ("default", "small object"),
    "AddProposedObjects": ("default", "pause"),
    "AddSteadyRegions": ("default", "faint"),
    "ApplyModel": ("vans", "van and scenery"),
}

CACHES = defaultdict(MeasurementCache)  # by clip, so that a second run of it takes a second


@pytest.fixture(scope="module", autouse=True)
def _frees_its_memory():
    yield
    CACHES.clear()
    predictor_of.cache_clear()
    rendered.cache_clear()


@cache
def rendered(clip):
    return CLIPS[clip].render()


@cache
def predictor_of(model) -> VideoPredictor:
    """Return the default pipeline without a model, with the bundled head, or with a head that knows only vans."""
    if model == "default":
        return PredictorSpec.choose().load().predictor
    predictor = PredictorSpec.choose(str(GWM_MODEL)).load().predictor
    if model == "vans":
        fit_to_vans(predictor.networks.cue.network)
    return predictor


def fit_to_vans(network):
    """Set a linear head by ridge regression from the tokens of two frames to their true masks."""
    shown = [(images[4], ids[4]) for images, ids in map(rendered, ("van and bird", "van and scenery"))]
    tokens = network.tokens(torch.stack([as_tensor(image) for image, _ in shown]), (128, 224)).float().flatten(0, 2)
    masks = torch.from_numpy(np.array([resize_area((ids > 0).astype(np.float32), (16, 28)) for _, ids in shown]))
    centred = tokens - tokens.mean(0)
    logits = 16 * masks.flatten() - 8
    weight = torch.linalg.solve(centred.T @ centred + 1000 * torch.eye(tokens.shape[1]), centred.T @ logits)
    network.detail.second.weight.data[:] = network.detail.second.bias.data[:] = 0
    network.embed.weight.data[:-1] = network.embed.bias.data[:-1] = 0
    network.embed.weight.data[-1] = weight
    network.embed.bias.data[-1] = logits.mean() - tokens.mean(0) @ weight


def marks_of(clip):
    return [pytest.mark.minutes(cpu=CORE_MINUTES[clip])] if clip in CORE_MINUTES else []


def iou(first, second) -> float:
    return (first & second).sum() / (first | second).sum()


def require_minimum_j(model, clip, *, without=None):
    """Check the J of the foreground, and the mean J of the objects by their ids."""
    frames, truth = rendered(clip)
    plan = Default._plan
    scenes = []
    num_scenes = 2 if clip == "long close-up" else 1

    def shortened(pipeline, facts):
        scenes.append(not facts.has_memory)
        assert sum(scenes) <= num_scenes, "the samples were not enough, which doubles the time"
        return tuple(step for step in plan(pipeline, facts) if step.name != without)

    with patch.object(Default, "_plan", autospec=True, side_effect=shortened):
        predictions = predictor_of(model).with_cache(CACHES[clip]).predict(frames, CLIPS[clip].frame_rate)
        ids = np.stack([each.ids for each in predictions])
    objects = [
        max(iou(ids == found, truth == true) for found in range(1, ids.max() + 2)) for true in np.unique(truth)[1:]
    ]
    assert min(iou(ids > 0, truth > 0), np.mean(objects)) >= MINIMUM_J[model, clip], "J is too low"
    assert sum(scenes) == num_scenes or clip == "image"


@pytest.mark.parametrize(
    ("model", "clip"),
    [pytest.param(model, clip, marks=marks_of(clip)) for model, clip in MINIMUM_J],
)
def test_each_plan_reaches_its_minimum_j(model, clip):
    require_minimum_j(model, clip)


@pytest.mark.parametrize("step", [pytest.param(step, marks=marks_of(clip)) for step, (_, clip) in NEEDED_FOR.items()])
def test_that_fails_without_any_one_step(step):
    with pytest.raises(AssertionError, match=r"^(J is too low|the samples were not enough)"):
        require_minimum_j(*NEEDED_FOR[step], without=step)


def test_every_step_is_left_out_in_turn():
    assert {step.name for facts in ALL_FACTS for step in presets.GUIDED.pipeline._plan(facts)} == set(NEEDED_FOR)


@pytest.mark.parametrize("clip", [pytest.param("pause", marks=pytest.mark.minutes(cpu=2)), "static"])
def test_a_model_gets_the_same_masks_from_the_measurements_of_the_default_pipeline(clip):
    frames, _ = rendered(clip)
    require_minimum_j("default", clip)
    shared = MeasurementCache(CACHES[clip].to_bytes())
    alone, sharing = (
        predictor_of("vans").with_cache(each).predict(frames, CLIPS[clip].frame_rate) for each in (None, shared)
    )
    for expected, found in zip(alone, sharing, strict=True):
        assert torch.equal(found.soft_mask, expected.soft_mask)
        assert np.array_equal(found.ids, expected.ids)
    assert shared.reused_fraction > 0.4  # the rest are the finer keyframes of the model's proposals
