"""Drift of footage: rendered scenes from one source are never reported, and each change of them is named."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

import cv2
import numpy as np
import pytest

from model.masks.shapes import Image
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import StoredVideo
from tasks.promotion import drift
from tasks.promotion.drift import EMPTY_MASKS, MAX_VIDEOS, NEWEST, choose_videos, compare_samples, footage_drift, look
from tasks.registry.versions import CHAMPION, set_alias
from tasks.storage.location import location
from tasks.synthetic.random_scenes import random_scene
from tasks.training.driver.train import train
from tests.pipelines.test_retrain import decision_on
from tests.tasks.evaluation.test_report import Links
from tests.tasks.support.small_footage import ingest_here, write_clip
from tests.tasks.support.training_data import local_settings, tiny_experiment

NUM_SCENES = 30
NUM_KNOWN = 18


@pytest.fixture(scope="module")
def frames() -> list[Image]:
    return [random_scene(seed, (64, 112), num_frames=2, draft=True).frame(0) for seed in range(NUM_SCENES)]


def sample_of(frames: Sequence[Image], *, speed: float = 1.0, size: float = 1.0) -> dict[str, list[float]]:
    """What ``footage_drift`` measures of videos with these frames, whose motion and sizes are spread as widely."""
    brightness, sharpness = zip(*map(look, frames), strict=True)
    spread = [1 + number % 7 for number in range(len(frames))]
    return {
        "brightness": list(brightness),
        "sharpness": list(sharpness),
        "motion": [speed * value for value in spread],
        "size": [size * 0.4 for _ in frames],
    }


@pytest.mark.slow
def test_footage_of_one_source_hardly_ever_drifts(frames: list[Image]) -> None:
    sample = {name: np.array(values) for name, values in sample_of(frames).items()}
    num_alarms = 0
    for seed in range(200):
        order = np.random.default_rng(seed).permutation(NUM_SCENES)
        parts = order[:NUM_KNOWN], order[NUM_KNOWN:]
        known, new = ({name: values[part].tolist() for name, values in sample.items()} for part in parts)
        num_alarms += any(compared.has_drifted for compared in compare_samples(known, new))
    assert num_alarms <= 1  # what MAX_P_VALUE promises


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "options", "measure", "sentence"),
    [
        (lambda frame: frame // 3, {}, "brightness", "frames are darker: median "),
        (lambda frame: cv2.GaussianBlur(frame, (0, 0), 3), {}, "sharpness", "frames are more blurred: median "),
        (lambda frame: frame, {"speed": 4.0}, "motion", "more motion: median "),
        (lambda frame: frame, {"size": 0.25}, "size", "frames are smaller: median 0.100 instead of 0.400 megapixels"),
    ],
)
def test_each_change_is_named_and_no_other(
    frames: list[Image], change: Callable[[Image], Image], options: dict[str, float], measure: str, sentence: str
) -> None:
    compared = compare_samples(
        sample_of(frames[:NUM_KNOWN]), sample_of([change(frame) for frame in frames[NUM_KNOWN:]], **options)
    )
    (found,) = [comparison for comparison in compared if comparison.has_drifted]
    assert found.measure == measure
    assert found.sentence.startswith(sentence)


def test_empty_masks_are_told_by_their_mean() -> None:
    (found,) = compare_samples({EMPTY_MASKS: [0.0] * 30 + [100.0] * 2}, {EMPTY_MASKS: [0.0] * 6 + [100.0] * 18})
    assert found.has_drifted
    assert found.sentence == "the champion finds nothing more often: mean 75 instead of 6 % of the masks"


def test_what_is_new_is_what_the_champion_has_not_seen(tmp_path: Path) -> None:
    write_clip(tmp_path / "footage" / "clip", 3, 0)
    (stored,) = open_dataset(ingest_here(tmp_path / "footage", str(tmp_path / "dataset"))).videos
    assert stored.published_ms > 0

    def video(number: int) -> StoredVideo:
        return StoredVideo(**{**vars(stored), "video_id": f"{number:04}", "published_ms": number})

    videos = [video(number) for number in range(100)]
    known, latest, new = choose_videos(videos[::-1], videos[:50], num_added=40)
    assert (len(known), known[0].video_id, known[1].video_id) == (MAX_VIDEOS, "0000", "0001")
    assert [found.video_id for found in new] == [f"{number:04}" for number in range(100 - MAX_VIDEOS, 100)]
    assert [found.video_id for found in latest] == [f"{number:04}" for number in range(50 - MAX_VIDEOS, 50)]
    _, latest, new = choose_videos(videos[::-1], videos[:50], num_added=1)
    assert [found.video_id for found in new] == [f"{number:04}" for number in range(100 - NEWEST, 100)]
    assert [found.video_id for found in latest] == [f"{number:04}" for number in range(50 - NEWEST, 50)]
    known, latest, new = choose_videos(videos[::-1], None, num_added=3)
    assert [found.video_id for found in new] == ["0097", "0098", "0099"]
    assert "0097" not in {found.video_id for found in known}
    assert [found.video_id for found in latest] == [f"{number:04}" for number in range(92, 97)]


def darken(clip: Path) -> None:
    for file in clip.iterdir():
        cv2.imwrite(str(file), cv2.imread(str(file)) // 3)


@pytest.mark.slow
def test_the_champion_looks_at_both_kinds_of_footage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    settings = local_settings(tmp_path / "home")
    footage = tmp_path / "footage"
    for seed in range(7):
        write_clip(footage / f"old{seed}", 3, seed)
    dataset = ingest_here(footage, str(tmp_path / "dataset"))
    trained = train(tiny_experiment(num_steps=1, gaps=(1,)), dataset, 0, settings, register_as="eyes")
    set_alias(settings, name="eyes", alias=CHAMPION, version=trained.registered_version or 0)
    assert footage_drift(dataset, settings, num_added=7) is None  # it has seen everything

    for seed in range(7, 14):
        darken(write_clip(footage / f"new{seed}", 3, seed))
    ingest_here(footage, dataset)
    report = footage_drift(dataset, settings)
    assert report is not None
    assert (report.champion, report.num_new) == ("models:/eyes/1", 7)
    assert [len(compared.new) for compared in report.comparisons] == [7] * 5
    assert report.sentence.startswith("frames are darker: median 4")
    html = location(report.page).read_bytes().decode()
    assert all(address.startswith("data:image/jpeg;base64,") for address in Links(html).fetched)
    assert html.count("<circle") == 5 * 14
    assert str(tmp_path) not in html

    with monkeypatch.context() as rejected:  # a challenger has seen this footage, so it starts no further retraining
        rejected.setattr(drift, "read_decisions", lambda *_: [decision_on(dataset)])
        assert footage_drift(dataset, settings) is None

    # Once the champion was trained on such footage, more of it is no change, though half of what it knows differs.
    monkeypatch.setattr(drift, "MIN_DISTANCE", 0.4)
    monkeypatch.setattr(drift, "MAX_P_VALUE", 0.3)  # of so few videos
    trained = train(tiny_experiment(num_steps=1, gaps=(1,)), dataset, report.version, settings, register_as="eyes")
    set_alias(settings, name="eyes", alias=CHAMPION, version=trained.registered_version or 0)
    for seed in range(14, 20):
        darken(write_clip(footage / f"new{seed}", 3, seed))
    ingest_here(footage, dataset)
    report = footage_drift(dataset, settings)
    assert report is not None
    assert report.num_new == 6
    brightness = report.comparisons[0]
    assert (brightness.measure, brightness.has_drifted) == ("brightness", False)
    assert brightness.distance > 0.4
