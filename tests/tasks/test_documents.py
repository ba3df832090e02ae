"""A repeated key in YAML or JSON is an error."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from pipelines.runtime import EXPERIMENTS
from tasks.documents import load_json, load_yaml
from tasks.errors import ConfigError, InputError
from tasks.experiment import load_experiment
from tests.architecture import ROOT


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: 1\nb: 2\n'a': 1\n", "line 3: the key 'a' repeats that of line 1"),
        ("a:\n  b:\n    - c: 1\n      d: 2\n      c: 3\n", "line 5: the key 'c' repeats that of line 3"),
        ("a: {b: 1,\n  b: 2}\n", "line 2: the key 'b' repeats that of line 1"),
        ("a:\n  <<:\n    b: 1\n    b: 2\n", "line 4: the key 'b' repeats that of line 3"),
    ],
)
def test_a_repeated_key_is_named_with_both_lines(text: str, message: str) -> None:
    with pytest.raises(InputError, match=f"my.yaml, {message}"):
        load_yaml(text, "my.yaml")


def test_merged_keys_can_be_overridden_and_the_projects_files_repeat_none() -> None:
    texts = ["a: &a {x: 1, y: 2}\nb: &b {<<: *a, x: 3}\nc: {<<: [*b, *a], y: 4}\n"]
    texts += [path.read_text() for folder in ("pipelines", "tasks") for path in (ROOT / folder).rglob("*.yaml")]
    assert [load_yaml(text, "any") for text in texts] == [yaml.safe_load(text) for text in texts]


def test_a_group_that_is_appended_to_a_preset_does_not_replace_the_first(tmp_path: Path) -> None:
    lines = (EXPERIMENTS / "realtime.yaml").read_text().splitlines()
    (tmp_path / "twice.yaml").write_text("\n".join([*lines, "optimisation:", "  num_steps: 500"]))
    first = next(number for number, line in enumerate(lines, 1) if line.startswith("optimisation:"))
    with pytest.raises(ConfigError, match=f"line {len(lines) + 1}: the key 'optimisation' .* of line {first};"):
        load_experiment("twice", tmp_path)
    with pytest.raises(ConfigError, match=r"--set .* the key 'seed' repeats"):
        load_experiment("realtime", EXPERIMENTS, ["optimisation={seed: 1, seed: 2}"])


def test_json_may_repeat_a_key_only_in_different_objects() -> None:
    assert load_json('{"a": {"a": 1}, "b": [{"a": 2}]}', "my.json") == {"a": {"a": 1}, "b": [{"a": 2}]}
    with pytest.raises(InputError, match=r"my\.json: one object has the key 'c' 2 times"):
        load_json('{"a": [{"b": 0, "c": 1, "c": 2}]}', "my.json")
