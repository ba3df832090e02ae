"""Rules for the structure of the project: pure functions that take sources and return complaints.

``test_architecture.py`` applies them to the project, and to snippets that break them.
"""

from __future__ import annotations

import ast
import re
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LAYERS = ("model", "tasks", "pipelines", "gwm")

PACKAGES = (
    *("base", "storage", "compute", "decoding", "visualisation", "footage", "synthetic", "dataset", "weights"),
    *("experiment", "registry", "ingest", "training", "prediction", "segmentation", "review", "annotations"),
    *("watch", "evaluation", "inspection", "promotion", "labelling"),
    *("served_model", "gwm_model_loader"),  # files that registered models name
)
"""The contents of tasks/: each may import those before it."""

SUBPACKAGES = {
    "training": ("data", "detector", "plans", "state", "loop", "driver", "adaptation"),
    "segmentation": ("upgrade", "objects", "outlines", "provenance", "results", "runs", "dataset"),
    "review": ("corrections", "predicted", "clip", "segmenter", "click", "local_edits", "propagation", "session"),
    "annotations": ("listed", "mot", "formats", "folder", "matching", "ingest", "pictures"),
}
"""The contents of the large packages, likewise."""

MODEL_MAY_IMPORT = {
    *("torch", "numpy", "timm", "torchvision", "jaxtyping", "safetensors", "numba"),
    *("cv2", "scipy", "sklearn", "model"),
}
ONLY_IN = {
    "safetensors": "model.weights",
    "numba": "model.compiled",
}  # inside model/: one module each
TASKS_MAY_NOT_IMPORT = {"prefect", "prefect_ray", "pipelines", "gwm", "recipes", "tests", "benchmarks"}
PIPELINES_MAY_NOT_IMPORT = {"ray", "prefect_ray", "gwm", "recipes", "tests", "benchmarks"}
GWM_MAY_IMPORT = {"tasks", "numpy", "PIL", "pipelines", "gwm"}
PIPELINES_MAY_IMPORT_OF_MODEL = {"model.errors", "model.memory"}

MACHINE_PATH = re.compile(r"(?<![\w.:/}\-])/(?:home|root|Users|work|mnt|tmp(?!/ray/))/\w|[A-Z]:\\Users")
REGISTRY_HOST = re.compile(
    r"\b(?:pypi|pythonhosted|anaconda|npmjs)\.\w{2,}|--(?:extra-)?index-url[ =]\S*://",  # any domain of theirs
)


@dataclass(frozen=True, kw_only=True)
class Import:
    """One imported module and whether the import runs when the importing module is loaded."""

    name: str
    module_level: bool


def project_modules(root: Path = ROOT) -> dict[str, str]:
    """Return module name -> source of every module in the three layers."""
    modules = {}
    for layer in LAYERS:
        for path in sorted((root / layer).rglob("*.py")):
            parts = path.relative_to(root).with_suffix("").parts
            modules[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path.read_text()
    return modules


def python_files(root: Path = ROOT) -> list[Path]:
    """Return every Python file of the project, tests and benchmarks included."""
    folders = (*LAYERS, "recipes", "tests", "benchmarks", "infra")
    return [path for folder in folders for path in sorted((root / folder).rglob("*.py"))]


def tracked_files(root: Path = ROOT) -> list[Path]:
    """Return the files that a clone would hold; all files of the known folders where there is no git."""
    listing = subprocess.run(["git", "ls-files", "-z"], cwd=root, capture_output=True, text=True, check=False)
    if listing.returncode == 0:
        return [path for name in listing.stdout.split("\0") if name and (path := root / name).is_file()]
    return [*python_files(root), *sorted(root.glob("*.*")), *sorted((root / "infra").iterdir())]


def imports_of(source: str, modules: Mapping[str, str]) -> Iterator[Import]:
    """Yield what a module imports; ``from package import submodule`` names the submodule."""
    for node, module_level in _import_statements(source):
        names = [alias.name for alias in node.names]
        if isinstance(node, ast.ImportFrom):
            base = "." * node.level + (node.module or "")
            names = [full if (full := f"{base}.{name}") in modules else base for name in names]
        yield from (Import(name=name, module_level=module_level) for name in dict.fromkeys(names))


@cache
def _import_statements(source: str) -> tuple[tuple[ast.Import | ast.ImportFrom, bool], ...]:
    """All import statements, each with whether it runs when the module is loaded."""
    tree = ast.parse(source)
    top_level = set(_module_level_nodes(tree))
    return tuple((statement, node in top_level) for node in ast.walk(tree) if (statement := _as_import(node)))


def _as_import(node: ast.AST) -> ast.Import | ast.ImportFrom | None:
    """Return an import statement itself, and the statement that ``import_module("name")`` stands for."""
    match node:
        case ast.Import() | ast.ImportFrom():
            return node
        case ast.Call(ast.Attribute(attr="import_module") | ast.Name("import_module"), [ast.Constant(str(name))]):
            return ast.Import([ast.alias(name)])
    return None


def _module_level_nodes(tree: ast.Module) -> Iterator[ast.AST]:
    """Yield nodes that run on import: not inside functions, not under ``if TYPE_CHECKING``."""
    pending: list[ast.AST] = list(tree.body)
    while pending:
        node = pending.pop()
        yield node
        type_checking = isinstance(node, ast.If) and "TYPE_CHECKING" in ast.unparse(node.test)
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda) and not type_checking:
            pending.extend(ast.iter_child_nodes(node))


def layer_complaints(modules: Mapping[str, str]) -> list[str]:
    """Complain about imports that point the wrong way or bring in a banned package."""
    return [
        f"{module} imports {imported.name}: {reason}"
        for module, source in modules.items()
        for imported in imports_of(source, modules)
        if (reason := _why_banned(module, imported.name))
    ]


def _why_banned(module: str, name: str) -> str | None:
    layer = module.split(".")[0]
    package = name.split(".")[0]
    if name.startswith("."):
        return "relative imports hide the layer; write the full name"
    if layer == "model" and package not in MODEL_MAY_IMPORT and package not in sys.stdlib_module_names:
        return f"model/ may import the standard library and {', '.join(sorted(MODEL_MAY_IMPORT))}"
    if layer == "model" and package in ONLY_IN and module != ONLY_IN[package]:
        return f"{package} belongs in {ONLY_IN[package]} only"
    if layer == "tasks" and package in TASKS_MAY_NOT_IMPORT:
        return "tasks/ knows neither Prefect nor the layers above it"
    if layer == "pipelines" and package in PIPELINES_MAY_NOT_IMPORT:
        return "pipelines/ reaches Ray through tasks/"
    if layer == "pipelines" and package == "model" and name not in PIPELINES_MAY_IMPORT_OF_MODEL:
        return "pipelines/ knows models by reference; go through tasks/"
    if layer == "gwm" and package not in GWM_MAY_IMPORT and package not in sys.stdlib_module_names:
        return f"gwm/ may import the standard library and {', '.join(sorted(GWM_MAY_IMPORT))}"
    return None


def order_complaints(modules: Mapping[str, str]) -> list[str]:
    """Complain about imports of a package of tasks/ that comes later than the importing one."""
    return [
        f"{module} imports {imported.name}: {reason}"
        for module, source in modules.items()
        for imported in imports_of(source, modules)
        if (reason := _why_too_late(module.split("."), imported.name.split(".")))
    ]


def _why_too_late(own: list[str], other: list[str]) -> str | None:
    orders = {("tasks",): PACKAGES} | {("tasks", name): order for name, order in SUBPACKAGES.items()}
    for parent, order in orders.items():
        names = [each[len(parent)] for each in (own, other) if tuple(each[: len(parent)]) == parent != tuple(each)]
        if len(names) == 2 and order.index(names[1]) > order.index(names[0]):
            return f"{names[1]} comes after {names[0]}"
    return None


def private_imports(modules: Mapping[str, str]) -> list[str]:
    """Complain about files with a leading underscore, and about imports of names with one."""
    files = [module for module in modules if re.search(r"\._[^_]", module)]
    return files + [
        f"{module} imports {alias.name} of {node.module}"
        for module, source in modules.items()
        for node, _ in _import_statements(source)
        if isinstance(node, ast.ImportFrom) and node.module in modules
        for alias in node.names
        if alias.name.startswith("_")
    ]


VIDEO_NETWORKS = {"things", "gwm_cue", "detector", "realtime", "first_student"}
"""The methods that the video pipelines and the default training are built of, and may therefore import."""


def method_complaints(modules: Mapping[str, str], names: Collection[str]) -> list[str]:
    """Complain about code outside model/methods that compares with the name of a method or imports its module."""
    complaints = []
    for module, source in modules.items():
        if module.startswith("model.methods"):
            continue
        for node in ast.walk(ast.parse(source)):
            constants = ast.walk(node) if isinstance(node, ast.Compare | ast.MatchValue) else ()
            compared = {part.value for part in constants if isinstance(part, ast.Constant)} & set(names)
            imported = {f"model.methods.{name}" for name in set(names) - VIDEO_NETWORKS} & {
                getattr(node, "module", None)
            }
            if compared or imported:
                what = ", ".join(map(str, compared | imported))
                complaints.append(f"{module}:{node.lineno} knows {what}: ask ``Method`` or ``MethodConfig`` instead")
    return complaints


def unknown_packages(modules: Mapping[str, str]) -> set[str]:
    """Return the folders and files of tasks/ and of its large packages that have no place in the order."""
    loose = {module.split(".")[1] for module in modules if module.startswith("tasks.")} - set(PACKAGES)
    for package, inner in SUBPACKAGES.items():
        loose |= {module.split(".")[2] for module in modules if module.startswith(f"tasks.{package}.")} - set(inner)
    return loose


def import_graph(modules: Mapping[str, str], *, module_level_only: bool) -> dict[str, set[str]]:
    """Return module -> project modules it imports."""
    return {
        module: {
            imported.name
            for imported in imports_of(source, modules)
            if imported.name in modules and (imported.module_level or not module_level_only)
        }
        for module, source in modules.items()
    }


def find_cycle(graph: Mapping[str, set[str]]) -> list[str] | None:
    """Return one import cycle as a path that ends where it starts, or None."""
    try:
        TopologicalSorter(graph).prepare()
    except CycleError as error:
        return list(reversed(error.args[1]))
    return None


def machine_complaints(name: str, text: str) -> list[str]:
    """Complain about absolute paths of one machine and names of package registries."""
    return [
        f"{name}:{number}: {what}: {line.strip()[:80]}"
        for number, line in enumerate(text.splitlines(), start=1)
        for what, pattern in (("path of one machine", MACHINE_PATH), ("registry host", REGISTRY_HOST))
        if pattern.search(line)
    ]
