"""Choosing settings without labels: the options of a known method, the choice, and the model that has it."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from model.foreground.choose import SegmentRoles
from tasks.evaluation import tuning
from tasks.evaluation.tuning import TunedOption, best_option, correlation, options_of_segments, tuned_roles
from tasks.registry.model_files import load_model
from tasks.storage.location import location
from tasks.weights.features import MergingFeatures
from tests.tasks.support.moving_square import ColourMethod, loaded, square_clip, write_davis
from tests.tasks.support.small_footage import ingest_here
from tests.tasks.support.tiny_models import saved_model


def option(parameter: str, value: str | int, alignment: float, j: float | None = None) -> TunedOption:
    return TunedOption(parameter=parameter, value=value, alignment=alignment, j=j)


@pytest.mark.slow
def test_the_square_is_found_by_its_colour(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clips = {name: square_clip(8, seed=seed) for seed, name in enumerate(("dog", "libby"))}
    dataset = ingest_here(write_davis(tmp_path / "davis", clips), str(tmp_path / "dataset"))
    monkeypatch.setattr(tuning, "load_model", lambda *_, **__: loaded(ColourMethod()))
    options = tuning.score_options("", dataset, None, MergingFeatures(name="colour"))
    assert best_option(options, "object_channel").value == 1
    by_rule = {found.value: found for found in options if found.parameter == "foreground_rule"}
    assert set(by_rule) == {"motion", "appearance", "border", "fixed"}
    assert by_rule["motion"].alignment > 0.8
    assert by_rule["motion"].j is not None  # the footage came with masks
    assert by_rule["motion"].j > 0.8
    assert best_option(options, "merging").alignment > 0.8
    assert (correlation([found for found in options if found.parameter == "object_channel"]) or 0) > 0.9


def test_labels_do_not_choose() -> None:
    options = [option("object_channel", 0, 0.2, j=0.9), option("object_channel", 1, 0.4, j=0.1)]
    assert best_option(options, "object_channel").value == 1
    assert correlation(options) is None  # two points always lie on a line
    assert correlation([*options, option("object_channel", 2, 0.3, j=0.5)]) == pytest.approx(-1)
    assert correlation([replace(found, j=None) for found in options]) is None
    by_count = options_of_segments({3: options, 4: [option("object_channel", 3, 0.6)]})
    assert [(found.parameter, found.value, found.alignment) for found in by_count] == [
        ("num_segments", 3, 0.4),
        ("num_segments", 4, 0.6),
    ]


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        (["merging"], {"object_segment": 0, "rule": None, "merging": "colour"}),
        (["object_channel"], {"object_segment": 1, "rule": "fixed", "merging": None}),
        (["object_channel", "foreground_rule"], {"object_segment": 1, "rule": "border"}),
    ],
)
def test_the_choice_is_stored_with_its_evidence(parameters: list[str], expected: dict[str, Any]) -> None:
    options = [option("object_channel", 0, 0.2), option("object_channel", 1, 0.4)]
    options += [option("foreground_rule", "motion", 0.3), option("foreground_rule", "border", 0.5)]
    options += [option("merging", "colour", 0.6), option("merging", "decoder", 0.1)]
    before = SegmentRoles(num_clips=2, num_foreground=(2, 0), object_segment=0, evidence={"share": (0.5, 0.5)})
    after = tuned_roles(before, options, parameters)
    assert {name: getattr(after, name) for name in expected} == expected
    assert after.num_foreground == (2, 0)
    assert after.evidence["share"] == (0.5, 0.5)
    assert ("alignment" in after.evidence) is ("object_channel" in parameters)


def test_a_tuned_model_is_a_model(tmp_path: Path) -> None:
    source = saved_model(tmp_path / "model")
    options = [option("object_channel", segment, segment / 10) for segment in range(4)]
    options += [option("merging", "motion", 0.6), option("merging", "decoder", 0.1)]
    target = tuning.save_tuned(source, str(tmp_path / "tuned"), options, ["object_channel", "merging"])
    roles = load_model(target).roles
    assert roles is not None
    assert (roles.object_segment, roles.rule, roles.merging) == (3, "fixed", "motion")
    assert roles.evidence == {"alignment": (0.0, 0.1, 0.2, 0.3)}
    assert load_model(location(target)).weights_sha256 == load_model(source).weights_sha256


def test_roles_of_earlier_releases_name_no_merging(tmp_path: Path) -> None:
    options = [option("object_channel", segment, segment / 10) for segment in range(4)]
    target = tuning.save_tuned(saved_model(tmp_path / "model"), str(tmp_path / "tuned"), options, ["object_channel"])
    roles = load_model(target).roles
    file = Path(target) / "model.json"
    description = json.loads(file.read_text())
    del description["segment_roles"]["merging"]
    file.write_text(json.dumps(description))
    assert load_model(target).roles == roles
