"""The sampler, the choice of excerpts and the rule together, on made-up listings of datasets and made-up scores."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from datetime import UTC, datetime

import numpy as np
import pytest

from pipelines.runtime.environment import EXPERIMENTS
from tasks.dataset.recipe import Recipe
from tasks.dataset.snapshot import DatasetSnapshot, StoredShard, StoredVideo
from tasks.dataset.windows import camera_of, sample_windows
from tasks.experiment.config import load_experiment
from tasks.promotion import excerpts as excerpts_module
from tasks.promotion.decide import decide
from tasks.promotion.evidence import Evidence, GateRule, MeasuredClip
from tasks.training.plans import plan_training
from tests.tasks.promotion.test_former_rule import made

RECIPE = Recipe(schema_version=2)


@pytest.fixture(scope="module")
def plan():
    return plan_training(load_experiment("gwm", EXPERIMENTS))


@pytest.fixture(autouse=True)
def _without_frames(monkeypatch):
    monkeypatch.setattr(excerpts_module, "_with_context", lambda window: range(window.clip.num_frames))


def recording(seed, number, folder="/street", num_excerpts=4, num_frames=250):
    shard = StoredShard(path="", num_bytes=0, num_rows=num_frames, first_frame=0)
    return StoredVideo(
        video_id=hashlib.sha256(f"{seed} {number}".encode()).hexdigest(),
        recipe_hash="",
        recipe=RECIPE,
        clip=str(number),
        source=f"{folder}/{number}.mp4",
        width=854,
        height=480,
        shards=tuple(replace(shard, shot=shot) for shot in range(num_excerpts)),
        num_shots=num_excerpts,
        published_ms=number,
    )


def dataset_of(videos):
    return DatasetSnapshot(uri="/dataset", version=0, videos=tuple(videos), created=datetime.now(UTC))


def gate(plan, earlier, new):
    now = dataset_of([*earlier, *new])
    plan = replace(plan, sample=sample_windows([now], plan.max_frames))
    known = excerpts_module.Known.of(now, dataset_of(earlier))
    return plan.sample, excerpts_module.choose_excerpts(plan, [], max_excerpts=48, num_scored=8, known=known)[0]


def num_promoted(plan, num_recordings, num_new, folder, true_gain):
    """Of 100 datasets. The measured gains vary by one point between recordings, and by one within each."""
    count = 0
    for seed in range(100):
        random = np.random.default_rng(seed)
        size = 24 if num_recordings == 2 else 4
        earlier = [recording(seed, number, num_excerpts=size) for number in range(num_new, num_recordings)]
        new = [recording(seed, num_recordings + number, folder, size) for number in range(num_new)]
        gains = {each.video_id: random.normal(0, 0.01) for each in earlier}
        gains |= {each.video_id: random.normal(true_gain, 0.01) for each in new}
        clips = [
            MeasuredClip(
                clip=str(each),
                challenger=made(0.5 + random.normal(gains[each.window.clip.video_id], 0.01)),
                champion=made(0.5),
                rectangle=made(0.1),
                recording=each.window.clip.video_id,
                footage=each.footage,
            )
            for each in gate(plan, earlier, new)[1]
        ]
        count += decide(Evidence(has_champion=True, clips=tuple(clips)), GateRule()).promote
    return count


@pytest.mark.slow
@pytest.mark.parametrize(
    ("num_recordings", "num_new", "folder"), [(300, 9, "/reef"), (100, 3, "/street"), (2, 1, "/reef")]
)
def test_a_large_gain_on_little_new_footage_is_promoted_and_an_equal_model_is_not(
    plan, num_recordings, num_new, folder
):
    better, equal = (num_promoted(plan, num_recordings, num_new, folder, gain) for gain in (0.1, 0))
    print("promoted:", better, equal)
    assert better >= 90
    assert equal <= 5


def test_a_large_dataset_is_judged_on_recordings_that_were_not_trained_on(plan):
    videos = [recording(0, number) for number in range(1000)]
    sample, excerpts = gate(plan, videos[:750], videos[750:])
    scored = {each.window.clip.video_id for each in excerpts}
    assert len(scored) == len(excerpts) == 12
    assert scored.isdisjoint(window.clip.video_id for window in sample.training)


@pytest.mark.parametrize("seed", range(5))
def test_few_recordings_at_a_low_frame_rate_spare_whole_excerpts(seed):
    sample = sample_windows([dataset_of(recording(seed, n, "/door", 24, 150) for n in range(6))], 2400)
    assert len({window.clip.video_id for window in sample.held_out}) == 6
    assert {each.clip.key for each in sample.held_out}.isdisjoint(each.clip.key for each in sample.training)


@pytest.mark.parametrize("pattern", ["%Y-%m-%d", "%Y%m%d", "%Y/%m/%d", "%d.%m.%Y", "%Y-%m-%d/%H", "day_%Y_%m_%d"])
def test_a_folder_per_day_is_one_camera(pattern):
    days = [datetime(2026, 12, 31, 23).strftime(pattern), datetime(2027, 1, 2, 3).strftime(pattern)]
    folders = [f"/nas/{name}/{day}" for name in ("cam01", "cam02") for day in days]
    first, same, second, _ = (camera_of(recording(0, 0, folder)) for folder in folders)
    assert first == same != second
