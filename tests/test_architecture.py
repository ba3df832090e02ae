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
    order_complaints,
    private_imports,
    project_modules,
    tracked_files,
    unknown_packages,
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


def test_packages_import_only_earlier_ones() -> None:
    assert unknown_packages(MODULES) == set()
    assert order_complaints(MODULES) == []


def test_what_modules_share_has_no_underscore() -> None:
    assert private_imports(MODULES) == []
    assert len(private_imports({"tasks._a": "", "tasks.b": "from tasks._a import _c, d"})) == 2


def test_the_trackers_import_no_cues_and_the_cues_no_steps() -> None:
    graph = import_graph(MODULES, module_level_only=False)
    for lower, upper in (("tracking", "cues"), ("tracking", "steps"), ("cues", "steps")):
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
        ("model.networks.unet", "from tasks.base.errors import StorageError", "model/ may import"),
        ("model.networks.unet", "def f():\n    import numba", "belongs in model.compiled only"),
        ("model.optical_flow.raft", "from . import types", "relative imports"),
        ("tasks.training.train", "import prefect.artifacts", "knows neither Prefect"),
        ("tasks.training.train", "from pipelines import cli", "knows neither Prefect"),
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
        ("tasks.training.train", "import ray\nfrom model.types import FramePair"),
        (
            "pipelines.train",
            "from prefect import flow\nfrom model.errors import GwmError\nfrom tasks import train",
        ),
    ],
)
def test_a_right_import_passes(module: str, source: str) -> None:
    assert layer_complaints({module: source}) == []


@pytest.mark.parametrize(
    ("earlier", "later", "reason"),
    [
        ("tasks.ingest.plan", "tasks.training.plans", "training comes after ingest"),
        ("tasks.base.settings", "tasks.storage", "storage comes after base"),
        ("tasks.segmentation.results.write", "tasks.segmentation.runs.segment", "runs comes after results"),
    ],
)
def test_only_the_import_of_a_later_package_is_found(earlier: str, later: str, reason: str) -> None:
    (complaint,) = order_complaints({earlier: f"import {later}", later: f"import {earlier}"})
    assert reason in complaint


def test_a_question_for_the_method_is_found() -> None:
    questions = ['config.name == "amd"', 'kind in ("gwm", "amd")', 'match kind:\n    case "amd":\n        pass']
    questions.append("from model.methods.amd import Amd")
    for source in questions:
        (complaint,) = method_complaints({"tasks.training.loop": source, "model.methods.amd": source}, {"amd"})
        assert complaint.startswith("tasks.training.loop:")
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
    assert ["served_model comes after registry" in each for each in order_complaints(modules)] == [True]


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
    asks = re.compile(r"\b(is_student|is_causal|(First)?Student\w*|Things\w*|Gwm(Cue)?(Config)?|method\.name)\b")
    files = [*ROOT.glob("tasks/training/loop/*.py"), *ROOT.glob("tasks/promotion/*.py")]
    files += [ROOT / "pipelines" / f"{name}.py" for name in ("train", "retrain", "training_steps")]
    assert not {file.name: found[0] for file in files if (found := asks.search(file.read_text()))}
