"""The key of stored masks changes with every weight and every value of a preset, and with no path."""

from __future__ import annotations

import copy
import shutil
from collections.abc import Iterator
from dataclasses import fields, is_dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from model.methods.things import ThingsConfig
from model.video import presets
from model.video.presets import PredictorConfig
from model.video.tracking.sam2 import Sam2Tracking
from tasks.prediction.spec import PredictorSpec
from tasks.registry import digest
from tasks.registry.model_files import read_model_files
from tasks.registry.registry import realtime_files
from tasks.weights.bundled import CLICK_NETWORK, DETECTOR_NETWORK, MOTION_MODEL, THINGS_MODEL
from tasks.weights.catalogue import NAMED_WEIGHTS, SAM2_WEIGHTS
from tests.tasks.support.tiny_models import saved_model

BUNDLED = MOTION_MODEL.parent
NOT_IN_PRESETS = (CLICK_NETWORK, THINGS_MODEL / "model.safetensors")
WEIGHTS = sorted(
    str(file.relative_to(BUNDLED)) for file in BUNDLED.rglob("*.safetensors") if file not in NOT_IN_PRESETS
)
PRESETS = {name: each for name, each in vars(presets).items() if isinstance(each, PredictorConfig)}


@pytest.fixture
def moved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A copy of the bundled weights, which digests read instead."""
    folder = shutil.copytree(BUNDLED, tmp_path / "moved")
    describe = digest._describe_checkpoint.__wrapped__
    monkeypatch.setattr(digest, "_describe_checkpoint", lambda path: describe(folder / path.name))
    monkeypatch.setattr("tasks.registry.model_files.MOTION_MODEL", folder / MOTION_MODEL.name)
    return folder


def retrain(file: Path) -> None:
    before = digest.sha256_of(file)
    file.write_bytes(file.read_bytes() + b" ")
    if (description := file.with_name("model.json")).exists():
        description.write_text(description.read_text().replace(before, digest.sha256_of(file)))


@pytest.mark.parametrize("name", WEIGHTS)
def test_every_bundled_checkpoint_is_in_the_digest(name: str, moved: Path, tmp_path: Path) -> None:
    """If this fails for a new checkpoint, add it to ``bundled_checkpoints``."""
    specs = [
        PredictorSpec(preset=presets.DEFAULT),
        PredictorSpec(preset=presets.DEFAULT, folder=str(moved / THINGS_MODEL.name)),
        PredictorSpec(folder=saved_model(tmp_path / "model")),  # runs only the detector
    ]
    before = [spec.digest for spec in specs]
    retrain(moved / name)
    assert [replace(spec).digest not in before for spec in specs] == [True, True, name.startswith("close_up")]


def test_the_detector_network_is_in_the_digest_of_the_realtime_model(moved: Path) -> None:
    spec = PredictorSpec(preset=presets.REALTIME, files=realtime_files())
    before = spec.digest
    retrain(moved / DETECTOR_NETWORK.name)
    assert replace(spec).digest != before


def test_no_path_is_in_the_digest(request: pytest.FixtureRequest) -> None:
    spec = PredictorSpec(preset=presets.DEFAULT)
    before = spec.digest
    folder = request.getfixturevalue("moved") / MOTION_MODEL.name
    assert replace(spec).digest == replace(spec, folder=str(folder), reference="other").digest == before
    first, moved, other = (
        ThingsConfig(features=path, features_sha256=64 * digit) for path, digit in ("a0", "b0", "a1")
    )
    assert digest.values_of(first) == digest.values_of(moved) != digest.values_of(other)


def test_sam2_and_the_release_are_in_the_digest(monkeypatch: pytest.MonkeyPatch) -> None:
    spec = PredictorSpec(preset=replace(presets.DEFAULT, sam2=Sam2Tracking()))
    digests = {spec.digest}
    monkeypatch.setitem(NAMED_WEIGHTS, SAM2_WEIGHTS, replace(NAMED_WEIGHTS[SAM2_WEIGHTS], sha256="0" * 64))
    digests.add(replace(spec).digest)
    monkeypatch.setattr("tasks.prediction.spec.RELEASE", "9.0.0")
    assert replace(spec).digest not in digests
    assert len(digests) == 2


def variants(config: Any) -> Iterator[Any]:
    """Yield copies of nested dataclasses in each of which one number differs."""
    for field in fields(config):
        value = getattr(config, field.name)
        for other in variants(value) if is_dataclass(value) else [-7] if isinstance(value, int | float) else []:
            object.__setattr__(changed := copy.copy(config), field.name, other)
            yield changed


@pytest.mark.slow
@pytest.mark.parametrize("name", PRESETS)
def test_every_value_of_a_shipped_preset_is_in_the_digest(name: str) -> None:
    configs = [PRESETS[name], *variants(PRESETS[name])]
    files = read_model_files(None)
    assert len({PredictorSpec(preset=each, shipped=each, files=files).digest for each in configs}) == len(configs) > 5
    assert " at 0x" not in repr(digest.values_of(PRESETS[name]))  # which would differ in the next process
