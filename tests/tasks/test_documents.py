"""YAML and JSON with a repeated key, or of excessive size or depth, are refused."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.documents import load_json, load_yaml, read_json
from tasks.base.errors import ConfigError, InputError
from tasks.experiment.config import load_experiment
from tasks.storage.location import location
from tasks.watch.sources import find_cameras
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


def nested_aliases(count: int, form: str) -> str:
    lines = [f"z{n}: &z{n} " + form.replace("*", f"*z{n - 1}") for n in range(1, count)]
    return "\n".join(["z0: &z0 {a: [0.1, 0.5]}", *lines])


EXCESSIVE_YAML = {
    "nested more than 32 deep": ["cameras: " + "[" * 5000, "- " * 5000, nested_aliases(2000, "[*]")],
    "aliases expand": [
        nested_aliases(10, "[*, *, *, *, *, *, *, *, *]"),
        nested_aliases(10, "{<<: [*, *, *, *, *, *, *, *, *]}"),
        f"a: &a {'x' * 10_000}\nb: [{'*a, ' * 1000}]",
        f"a: &a [{'[], ' * 99}]\nb: &b [{'*a, ' * 99}]\nc: [{'*b, ' * 99}]",
    ],
    "refers to a value that contains it": ["cameras: &a {b: *a}", "a: &a {<<: *a}"],
    "characters; expected at most": ["a: " + "1:" * 400_000 + "1"],
    "no valid": ["a: !!int " + "9" * 5000, "a: !!timestamp x", "a: !!bool x"],
    "bytes; expected at most": ["#" * 2**21],
}


@pytest.mark.parametrize("message", EXCESSIVE_YAML)
def test_excessive_yaml_is_refused_in_one_line(message: str) -> None:
    for text in EXCESSIVE_YAML[message]:
        with pytest.raises(InputError, match=f"^my.yaml.*{message}.*$"):
            load_yaml(text, "my.yaml")


@pytest.mark.parametrize(
    ("text", "message"),
    [("[" * 100_000, "nested"), ("[" * 33 + "]" * 33, "nested"), ('{"a": ', "not valid"), ("9" * 5000, "not valid")],
    ids=["deep", "33 levels", "cut", "long number"],
)
def test_excessive_json_is_refused_in_one_line(text: str, message: str) -> None:
    with pytest.raises(InputError, match=f"^my.json.*{message}.*$"):
        load_json(text, "my.json")
    assert load_json("[" * 32 + "]" * 32, "my.json")


def test_a_huge_file_is_refused_without_reading_it(tmp_path: Path) -> None:
    with (path := tmp_path / "huge.yaml").open("wb") as file:
        file.truncate(1 << 40)
    for read in (lambda: find_cameras([str(path)]), lambda: read_json(location(path))):
        with pytest.raises(InputError, match=f"has {1 << 40} bytes"):
            read()
    with pytest.raises(ConfigError, match=f"has {1 << 40} bytes"):
        load_experiment("huge", tmp_path)


@pytest.mark.parametrize("override", ["a." * 5000 + "b=1", "data=" + "[" * 5000, "data=&a [*a]"], ids=range(3))
def test_an_excessive_override_gets_a_short_message(override: str) -> None:
    with pytest.raises(ConfigError, match=r"^--set .{1,400}$"):
        load_experiment("realtime", EXPERIMENTS, [override])
