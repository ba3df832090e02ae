"""The structure of the project: who may import whom, and a ``model/`` that needs only torch.

The first half applies each rule to the project, the second half to a snippet that breaks it.
"""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from model.methods import METHODS
from tests.architecture import (
    LAYERS,
    ROOT,
    find_cycle,
    import_graph,
    imports_of,
    layer_complaints,
    machine_complaints,
    method_complaints,
    project_modules,
    room_complaints,
    tracked_files,
    unknown_rooms,
)

MODULES = project_modules()

WITHOUT_THE_PLATFORM = """
import importlib, importlib.abc, pkgutil, sys

class Blocker(importlib.abc.MetaPathFinder):
    blocked = {"ray", "prefect", "mlflow", "pyarrow", "pydantic"}
    def find_spec(self, name, path=None, target=None):
        if name.split(".")[0] in self.blocked:
            raise ModuleNotFoundError(f"{name} is blocked in this test", name=name)

sys.meta_path.insert(0, Blocker())
import model
names = [module.name for module in pkgutil.walk_packages(model.__path__, "model.")]
for name in names:
    importlib.import_module(name)

import torch
from model.methods import build_method
from model.methods.gwm import GwmConfig
torch.set_num_threads(1)
method = build_method(GwmConfig(base_channels=4, image_size=(32, 56), flow_size=(32, 56)))
segmentation = method.eval().segment(torch.zeros(1, 3, 32, 56))
assert torch.allclose(segmentation.probabilities.sum(1), torch.ones(1, 32, 56), atol=1e-5)
assert not Blocker.blocked & {name.split(".")[0] for name in sys.modules}
print(len(names))
"""


def test_there_is_something_to_check() -> None:
    assert {module.split(".")[0] for module in MODULES} == set(LAYERS)


def test_imports_point_one_way() -> None:
    assert layer_complaints(MODULES) == []


def test_rooms_import_only_the_faces_of_earlier_rooms() -> None:
    assert unknown_rooms(MODULES) == set()
    assert room_complaints(MODULES) == []


def test_the_trackers_import_no_cues_and_the_cues_no_steps() -> None:
    graph = import_graph(MODULES, module_level_only=False)
    for lower, upper in (("tracking", "cues"), ("tracking", "_steps"), ("cues", "_steps")):
        imported = {name for module in graph if module.startswith(f"model.video.{lower}.") for name in graph[module]}
        assert imported
        assert not [name for name in imported if name.startswith(f"model.video.{upper}")]


def test_no_code_outside_the_methods_compares_their_names() -> None:
    assert method_complaints(MODULES, METHODS) == []


@pytest.mark.parametrize("module_level_only", [True, False], ids=["on import", "hidden in functions"])
def test_no_import_cycles(module_level_only: bool) -> None:
    assert find_cycle(import_graph(MODULES, module_level_only=module_level_only)) is None


def test_no_machine_paths_and_no_registry_hosts() -> None:
    complaints = []
    for path in tracked_files():
        try:
            text = path.read_text()
        except UnicodeDecodeError:  # a picture
            continue
        complaints += machine_complaints(str(path.relative_to(ROOT)), text)
    assert complaints == []


def test_the_lock_file_names_no_registry() -> None:
    lines = (ROOT / "requirements.lock").read_text().splitlines()
    assert lines
    assert [line for line in lines if "://" in line or line.startswith("-") or "+cpu" in line or "+cu" in line] == []


def test_model_runs_without_the_other_libraries() -> None:
    finished = subprocess.run(
        [sys.executable, "-c", WITHOUT_THE_PLATFORM], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert finished.returncode == 0, finished.stderr
    assert int(finished.stdout) >= 8


# The checkers themselves.


@pytest.mark.parametrize(
    ("module", "source", "reason"),
    [
        ("model.networks.unet", "import pyarrow", "model/ may import"),
        ("model.networks.unet", "from tasks.errors import StorageError", "model/ may import"),
        ("model.networks.unet", "def f():\n    import numba", "belongs in model.compiled only"),
        ("model.optical_flow.raft", "from . import types", "relative imports"),
        ("tasks.training._train", "import prefect.artifacts", "knows neither Prefect"),
        ("tasks.training._train", "from pipelines import cli", "knows neither Prefect"),
        ("pipelines.train", "def f():\n    import ray.train", "reaches Ray through tasks/"),
        ("pipelines.train", "from model.methods import gwm", "go through tasks/"),
    ],
)
def test_a_wrong_import_is_found(module: str, source: str, reason: str) -> None:
    (complaint,) = layer_complaints({module: source})
    assert reason in complaint


@pytest.mark.parametrize(
    ("module", "source"),
    [
        ("model.optical_flow.dis", "import cv2, math"),
        ("tasks.training._train", "import ray\nfrom model.types import FramePair"),
        (
            "pipelines.train",
            "from prefect import flow\nfrom model.errors import GwmError\nfrom tasks import train",
        ),
    ],
)
def test_a_right_import_passes(module: str, source: str) -> None:
    assert layer_complaints({module: source}) == []


@pytest.mark.parametrize(
    ("module", "source", "reason"),
    [
        ("tasks.ingest._plan", "from tasks.dataset._recipe import Recipe", "take it from tasks.dataset"),
        ("pipelines.train", "def f():\n    from tasks.training import _loop", "take it from tasks.training"),
        ("pipelines.train", "from tasks._presets import Override", "private"),
        ("pipelines.train", "from pipelines.runtime._lock import dataset_lock", "take it from pipelines.runtime"),
        ("tasks.ingest._plan", "from tasks.training._internal import hold_out", "training comes after ingest"),
        ("tasks.training._internal", "from tasks.dataset._recipe import Recipe", "take it from tasks.dataset"),
        ("tasks.dataset._recipe", "from tasks.ingest import plan_ingest", "ingest comes after dataset"),
        ("tasks.training._loop", "from model.losses._folding import fold", "take it from model.losses"),
        ("tasks.segmentation.runs._a", "from tasks.segmentation.results._write import A", "segmentation.results"),
        ("tasks.segmentation.results._a", "from tasks.segmentation.runs import A", "runs comes after results"),
        ("tasks.segmentation", "from tasks.segmentation.runs._segment import segment", "tasks.segmentation.runs"),
        (
            "tasks.review.local_edits._clicks",
            "from tasks.segmentation.runs._segment import segment",
            "take it from tasks.segmentation",
        ),
    ],
)
def test_an_import_of_a_private_file_is_found(module: str, source: str, reason: str) -> None:
    modules = {module: source, "tasks.training._loop": "", "tasks.dataset._recipe": ""} | {module: source}
    (complaint,) = room_complaints(modules)
    assert reason in complaint


@pytest.mark.parametrize(
    ("module", "source"),
    [
        ("tasks.ingest._plan", "from tasks.dataset import Recipe\nfrom tasks.ingest._names import ClipNames"),
        ("pipelines.train", "from tasks.training._internal import Override\nimport pipelines._reports.scores"),
        ("tasks.training._internal", "from tasks.training.driver._former import restoring_overrides"),
        ("tasks.training._loop", "from tasks.dataset.frames import FrameReader\nfrom tasks.errors import GwmError"),
        (
            "tasks.segmentation.runs._a",
            "from tasks.segmentation.runs._b import B\nimport tasks.segmentation.results",
        ),
    ],
)
def test_an_import_of_a_face_passes(module: str, source: str) -> None:
    assert room_complaints({module: source}) == []


@pytest.mark.parametrize(
    ("module", "imported", "is_allowed"),
    [
        ("tasks._legacy.datasets", "tasks.dataset._catalog", True),
        ("tasks._legacy.datasets", "model.masks._ids", False),
        ("tasks.registry._runs", "tasks._legacy.settings", True),
        ("tasks.registry._runs", "tasks._legacy.datasets", False),
        ("tasks._legacy.settings", "tasks.dataset", False),
        ("pipelines.train", "pipelines._legacy.training", False),
    ],
)
def test_legacy_wrappers_may_use_their_whole_layer_and_are_not_imported(
    module: str, imported: str, is_allowed: bool
) -> None:
    assert (room_complaints({module: f"import {imported}"}) == []) == is_allowed


def test_a_question_for_the_method_is_found() -> None:
    questions = ['config.name == "amd"', 'kind in ("gwm", "amd")', 'match kind:\n    case "amd":\n        pass']
    questions.append("from model.methods.amd import Amd")
    for source in questions:
        (complaint,) = method_complaints({"tasks.training._loop": source, "model.methods.amd": source}, {"amd"})
        assert complaint.startswith("tasks.training._loop:")
    assert method_complaints({"pipelines.train": 'build("amd")\nname == "raft"'}, {"amd"}) == []


def test_a_cycle_through_a_function_is_found() -> None:
    modules = {
        "tasks.a": "from tasks import b",
        "tasks.b": "import tasks.c",
        "tasks.c": "def late():\n    from tasks.a import something",
    }
    assert find_cycle(import_graph(modules, module_level_only=True)) is None
    cycle = find_cycle(import_graph(modules, module_level_only=False)) or []
    assert (len(cycle), cycle[0]) == (4, cycle[-1])
    assert "tasks.a tasks.b tasks.c" in " ".join(cycle * 2)


def test_a_cycle_through_a_loose_file_or_a_dynamic_import_is_found() -> None:
    modules = {
        "tasks.registry.loader": "def load():\n    return importlib.import_module('tasks.served_model')",
        "tasks.served_model": "import tasks.prediction",
        "tasks.prediction": "import tasks.registry.loader",
    }
    assert find_cycle(import_graph(modules, module_level_only=False)) is not None
    assert ["served_model comes after registry" in each for each in room_complaints(modules)] == [True]
    assert room_complaints({"tasks.settings": "import tasks.storage"})


def test_imports_for_type_checking_are_not_module_level() -> None:
    source = "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    import tasks.a\nimport tasks.b"
    levels = {item.name: item.module_level for item in imports_of(source, {"tasks.a": "", "tasks.b": ""})}
    assert levels == {"typing": True, "tasks.a": False, "tasks.b": True}


@pytest.mark.parametrize(
    "line",
    ["path = '@home@ada@data'", "open('@tmp@x')", "see https:@@pypi~org@simple", "files.pythonhosted~org"],
)
def test_a_machine_path_or_registry_host_is_found(line: str) -> None:
    written_out = line.replace("@", "/").replace("~", ".")  # so that this file passes the rule
    assert len(machine_complaints("file", written_out)) == 1


@pytest.mark.parametrize("line", ["a/home/b", "s3://bucket/tmp/x", "~/.gwm", "docs/work/x", "./tmp/y"])
def test_other_paths_pass(line: str) -> None:
    assert machine_complaints("file", line) == []


def test_the_loop_the_gate_and_the_flows_do_not_ask_for_the_kind_of_model() -> None:
    asks = re.compile(r"\b(is_student|is_causal|(Legacy)?Student\w*|Things\w*|Gwm(Cue)?(Config)?|method\.name)\b")
    files = [*ROOT.glob("tasks/training/loop/*.py"), *ROOT.glob("tasks/promotion/*.py")]
    files += [ROOT / "pipelines" / f"{name}.py" for name in ("train", "retrain", "request")]
    assert not {file.name: found[0] for file in files if (found := asks.search(file.read_text()))}
