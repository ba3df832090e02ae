"""Adaptation to one clip: what it changes, what it leaves alone, and clips that nothing can be learnt from."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import cv2
import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from torch import Tensor

from model.foreground.choose import SegmentRoles
from model.methods import build_method
from model.methods.base import Method
from model.optical_flow.dis import DisEstimator
from model.types import FramePair
from tasks.base.errors import DatasetError, InputError
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.footage.search import FootageItem
from tasks.training.adaptation import (
    AdaptationOptions,
    ClipAdapter,
    adapt_method,
    adaptation_rate,
    anchor_term,
    choose_pairs,
    clip_samples,
)
from tasks.training.loop.step import learning_rate_at
from tests.model.methods.test_dino import attached, batch_of
from tests.model.methods.test_learning import AMD, scene
from tests.tasks.support.moving_square import loaded, square_clip
from tests.tasks.support.training_data import tiny_experiment

OPTIONS = AdaptationOptions(num_steps=20, max_pairs=12, max_side=96)


def experiment() -> ExperimentConfig:
    """A rate at which a few thousand weights learn something in 20 steps."""
    tiny = tiny_experiment()
    rate = {"learning_rate": 1e-2, "decay_power": 0.0}
    return tiny.model_copy(update={"optimisation": tiny.optimisation.model_copy(update=rate)})


def untrained(config: ExperimentConfig) -> Method:
    torch.manual_seed(0)
    return build_method(config.method).eval()


def write_frames(folder: Path, frames: list[NDArray[np.uint8]]) -> FootageItem:
    folder.mkdir()
    for index, frame in enumerate(frames):
        cv2.imwrite(str(folder / f"{index:05d}.png"), cv2.cvtColor(frame, cv2.COLOR_RGB2BGR))
    return FootageItem(uri=str(folder), clip=folder.name, kind="frames")


def state(method: Method) -> dict[str, Tensor]:
    return {name: value.clone() for name, value in method.state_dict().items()}


def same(first: dict[str, Tensor], second: dict[str, Tensor]) -> bool:
    return all(torch.equal(first[name], second[name]) for name in first)


def adapter(config: ExperimentConfig, method: Method) -> ClipAdapter:
    return ClipAdapter(replace(loaded(method), experiment=config), DisEstimator("ultrafast"), OPTIONS)


@pytest.mark.slow
def test_the_loss_on_the_clip_falls_and_the_model_itself_stays(tmp_path: Path) -> None:
    config = experiment()
    method = untrained(config)
    before = state(method)
    item = write_frames(tmp_path / "square", square_clip(8)[0])
    adapted, record = adapter(config, method).adapt(item)
    assert record.skipped is None
    assert record.num_steps == 20
    assert 0 < record.num_pairs <= OPTIONS.max_pairs
    assert record.loss_after is not None
    assert record.loss_before is not None
    assert record.loss_after < 0.8 * record.loss_before
    assert "adapted in 20 steps at rate 1.0e-02" in record.sentence
    assert same(state(method), before)
    assert not same(state(adapted), before)
    assert not adapted.training


@pytest.mark.slow
def test_the_order_of_clips_does_not_matter(tmp_path: Path) -> None:
    config = experiment()
    items = [write_frames(tmp_path / f"clip{seed}", square_clip(6, seed=seed)[0]) for seed in range(2)]
    torch.rand(17)  # nor does what was drawn before
    forwards = [state(adapter_.adapt(item)[0]) for adapter_ in [adapter(config, untrained(config))] for item in items]
    one = adapter(config, untrained(config))
    backwards = [state(one.adapt(item)[0]) for item in reversed(items)]
    assert same(forwards[0], backwards[1])
    assert same(forwards[1], backwards[0])
    assert not same(forwards[0], forwards[1])


@pytest.mark.slow
def test_amd_keeps_its_object_in_a_clip_whose_ground_moves_with_it(tmp_path: Path) -> None:
    method = attached(AMD)
    pair = scene((0, 0), (4, 0))
    parallax = slice(-24, None)
    ground = pair.image[:, parallax]
    ground[2] = ground[2].where(pair.mask[parallax], 255)
    pair.later_image[:, parallax] = ground.roll(4, 2)
    truth = pair.mask[::2, ::2]
    batch = batch_of(method, pair)
    optimiser = torch.optim.Adam(method.parameters(), 0.01)
    for _ in range(30):
        optimiser.zero_grad()
        (method(batch).masks[0, 0] - truth.float()).square().mean().backward()
        optimiser.step()
    roles = SegmentRoles(num_clips=9, num_foreground=(9, 0), is_stable=True)
    model = replace(loaded(method.eval()), experiment=experiment(), roles=roles)
    item = write_frames(tmp_path / "clip", [each.permute(1, 2, 0).numpy() for each in (pair.image, pair.later_image)])

    def j(method: Method) -> float:
        found = method.segment(pair.image[None]).probabilities[0, 0] > 0.5
        return float((found & truth).sum() / (found | truth).sum())

    anchored, free = (ClipAdapter(each, None).adapt(item)[0] for each in (model, replace(model, roles=None)))
    assert j(anchored) > j(method) - 0.05 > 0.6
    assert j(free) < j(method) - 0.2


def test_an_anchor_replaces_the_teacher_of_the_training() -> None:
    method = SimpleNamespace(anchor_weight=0.0, has_stable_roles=True)
    model = replace(loaded(method), roles=SegmentRoles(num_clips=1, num_foreground=(0, 0, 1)))
    assert anchor_term(model) is None  # the papers' adaptation
    taught = resolve_experiment({"name": "taught", "teacher": {"mask_weight": 2}})
    term = anchor_term(replace(model, experiment=taught))
    assert (term.weight, term.segments) == (2, [2])


def test_the_rate_is_that_of_the_last_step_or_a_tenth() -> None:
    config = tiny_experiment().optimisation
    assert adaptation_rate(config) == learning_rate_at(11, config) > 0.1 * config.learning_rate
    assert adaptation_rate(config.model_copy(update={"num_steps": 5000})) == pytest.approx(3e-4)
    released = config.model_copy(update={"num_steps": 20_000, "decay_horizon_steps": 160_000, "warmup_steps": 1500})
    assert adaptation_rate(released) == pytest.approx(0.887 * config.learning_rate, rel=1e-3)


def test_statistics_of_batch_normalisation_are_those_of_the_training() -> None:
    config = experiment()
    method = untrained(config)
    pair = FramePair(image=torch.full((3, 32, 56), 9, dtype=torch.uint8), flow=torch.rand(2, 32, 56), gap=1)
    adapted = adapt_method(method, [method.prepare(pair)], config.optimisation, 2, learning_rate=0.01)
    before = state(method)
    after = state(adapted)
    buffers = {name for name, _ in method.named_buffers() if "running" in name}
    assert buffers
    assert same({name: before[name] for name in buffers}, after)
    assert not same({name: before[name] for name in before.keys() - buffers}, after)


def test_the_last_phase_of_the_objective_is_trained() -> None:
    """blended_then_mixture ends with the mixture, so its adaptation is that of the mixture on folded flow."""
    config = tiny_experiment()
    flow = torch.zeros(2, 32, 56)
    flow[0, 8:20, 10:30] = 3
    pair = FramePair(image=torch.randint(0, 256, (3, 32, 56), dtype=torch.uint8), flow=flow, gap=1)
    adapted = []
    for objective in ("mixture", "blended_then_mixture", "blended"):
        method = type(config.method)(**{**vars(config.method), "objective": objective})
        chosen = config.model_copy(update={"method": method})
        start = untrained(chosen)
        samples = [start.prepare(pair)]
        adapted.append(state(adapt_method(start, samples, chosen.optimisation, 2, learning_rate=0.01)))
    assert same(adapted[0], adapted[1])
    assert not same(adapted[0], adapted[2])


def test_what_is_frozen_is_shared_and_stays() -> None:
    config = tiny_experiment()
    method = untrained(config)
    first = next(iter(method.parameters())).requires_grad_(False)
    pair = FramePair(image=torch.zeros(3, 32, 56, dtype=torch.uint8), flow=torch.rand(2, 32, 56), gap=1)
    adapted = adapt_method(method, [method.prepare(pair)], config.optimisation, 1, learning_rate=0.01)
    assert next(iter(adapted.parameters())) is first


@pytest.mark.parametrize(
    ("frames", "reason"),
    [
        (square_clip(4, step_px=0)[0], "nothing moves in"),
        (
            [np.arange(20 * 24 * 3, dtype=np.uint8).reshape(20, 24, 3)] * 3,
            "frame of 20x24 (rows x columns) is too small",
        ),
    ],
    ids=["still", "tiny"],
)
def test_a_clip_without_anything_to_learn_keeps_the_model(tmp_path: Path, frames: list[Any], reason: str) -> None:
    config = experiment()
    method = untrained(config)
    adapted, record = adapter(config, method).adapt(write_frames(tmp_path / "clip", frames))
    assert adapted is method
    assert record.skipped is not None
    assert reason in record.skipped
    assert record.sentence.startswith("not adapted: ")
    assert (record.loss_before, record.loss_after, record.num_steps) == (None, None, 0)


def test_pairs_are_drawn_as_for_training_and_few() -> None:
    config = experiment()
    pairs = choose_pairs(6, config, 100)
    assert {pair.gap for pair in pairs} == {1, -1, 2, -2}
    assert len(set(pairs)) == len(pairs) == 5 + 5 + 4 + 4  # all that six frames have
    assert len(choose_pairs(1000, config, 12)) == 12
    with pytest.raises(DatasetError):
        choose_pairs(1, config, 12)


class CountingEstimator:
    """Flow that names its pair; counts what is encoded."""

    name = "counting"
    weights_sha256 = None

    def __init__(self) -> None:
        self.encoded: list[int] = []

    def encode(self, frame: Tensor) -> object:
        self.encoded.append(int(frame[0, 0, 0]))
        return int(frame[0, 0, 0])

    def flow(self, pairs: Any) -> Tensor:
        return torch.stack([torch.full((2, 4, 4), float(second - first)) for first, second in pairs])


def test_only_frames_of_sampled_pairs_are_encoded_and_each_pair_gets_its_flow() -> None:
    config = experiment()
    pairs = choose_pairs(200, config, 5)
    frames = (np.full((4, 4, 3), index, np.uint8) for index in range(200))
    estimator = CountingEstimator()
    found: list[FramePair] = []

    def keep(pair: FramePair) -> bool:
        found.append(pair)
        return pair.gap > 0

    method = SimpleNamespace(reads=("image", "flow"), prepare=lambda pair: {"gap": torch.tensor(pair.gap)})
    samples = clip_samples(frames, pairs, method, estimator, max_side=854, is_usable=keep)
    assert sorted((int(pair.image[0, 0, 0]), pair.gap) for pair in found) == sorted((p.frame, p.gap) for p in pairs)
    assert all(float(pair.flow[0, 0, 0]) == pair.gap for pair in found)
    assert len(samples) == sum(pair.gap > 0 for pair in pairs)
    assert estimator.encoded == sorted({end for pair in pairs for end in (pair.frame, pair.frame + pair.gap)})
    assert len(list(frames)) == 199 - max(estimator.encoded)  # the rest was not even decoded


@pytest.mark.parametrize("options", [{"num_steps": 0}, {"max_pairs": 0}, {"max_side": 16}, {"learning_rate": 0.0}])
def test_impossible_options_are_refused(options: dict[str, Any]) -> None:
    with pytest.raises(InputError, match=r"expected (at least 1 step|a rate above 0)"):
        AdaptationOptions(**options)
