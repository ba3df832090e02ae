"""Whatever is wrong with a file of a model, the error is one line that names it."""

import json
import os
import shutil
from pathlib import Path

import numpy as np
import pytest

import gwm
from tasks.base.errors import WeightsError
from tasks.registry.model_files import load_model
from tasks.registry.registry import resolve_model
from tasks.storage.location import location
from tests.tasks.support.tiny_models import saved_model

DESCRIPTION, WEIGHTS = "model.json", "model.safetensors"


def replaced(*path):
    """Return a function that sets the entry at some keys of a JSON file to the last argument."""

    def edit(file):
        node = tree = json.loads(file.read_text())
        for key in path[:-2]:
            node = node[key]
        node[path[-2]] = path[-1]
        file.write_text(json.dumps(tree))

    return edit


DAMAGES = {
    "truncated": (DESCRIPTION, lambda file: os.truncate(file, 300)),
    "empty": (DESCRIPTION, lambda file: os.truncate(file, 0)),
    "oversized": (DESCRIPTION, lambda file: os.truncate(file, 64 << 30)),
    "binary": (DESCRIPTION, lambda file: file.write_bytes(b"\xff\x00\x80" * 9)),
    "deep": (DESCRIPTION, lambda file: file.write_text("[" * 100_000)),
    "a list": (DESCRIPTION, lambda file: file.write_text("[]")),
    "only a format": (DESCRIPTION, lambda file: file.write_text('{"format": 1}')),
    "provenance": (DESCRIPTION, replaced("provenance", [])),
    "step": (DESCRIPTION, replaced("provenance", "step", "many\nsteps")),
    "hash": (DESCRIPTION, replaced("weights_sha256", None)),
    "roles": (DESCRIPTION, replaced("segment_roles", {"num_clips": 1})),
    "experiment": (DESCRIPTION, replaced("experiment", 5)),
    "deep experiment": (DESCRIPTION, replaced("experiment", "data", json.loads("[" * 600 + "]" * 600))),
    "method": (DESCRIPTION, replaced("experiment", "method", "gwm")),
    "method name": (DESCRIPTION, replaced("experiment", "method", "name", [])),
    "unknown key": (DESCRIPTION, replaced("experiment", "surprise", 1)),
    "huge network": (DESCRIPTION, replaced("experiment", "method", "base_channels", 1 << 40)),
    "truncated weights": (WEIGHTS, lambda file: os.truncate(file, 300)),
    "oversized weights": (WEIGHTS, lambda file: os.truncate(file, 64 << 30)),
    "no weights": (WEIGHTS, Path.unlink),
}


@pytest.fixture(scope="module")
def whole(tmp_path_factory):
    return saved_model(tmp_path_factory.mktemp("whole") / "model")


@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_file_is_named_in_one_line(whole, tmp_path, damage):
    name, spoil = DAMAGES[damage]
    folder = shutil.copytree(whole, tmp_path / "model")
    spoil(folder / name)
    with pytest.raises(WeightsError) as raised:
        gwm.segment([np.zeros((32, 32, 3), np.uint8)] * 2, model=str(folder), fps=10)
    (line,) = str(raised.value).splitlines()
    assert str(folder / name) in line
    assert len(line) < 700


def test_a_damaged_copy_is_fetched_again_and_a_damaged_source_is_named(whole, settings):
    remote = location("memory://models/damaged")
    for name in (WEIGHTS, DESCRIPTION):
        (remote / name).write_bytes(Path(whole, name).read_bytes())
    os.truncate(resolve_model(remote.uri, settings) / WEIGHTS, 10)
    copy = resolve_model(remote.uri, settings)
    assert load_model(str(copy)).weights_sha256 == load_model(whole).weights_sha256
    shutil.rmtree(copy)
    (remote / WEIGHTS).write_bytes(b"cut")
    with pytest.raises(WeightsError, match=f"^{remote.uri}/{WEIGHTS} has SHA-256"):
        resolve_model(remote.uri, settings)
