"""Records all that users call by name in ``surface.txt``, one call a line; what an earlier release offered stays.

    python -m tests.resources.record_surface

Run it when something was added. To add what another release offered, run this file with ``PYTHONPATH`` at its checkout.
"""

from __future__ import annotations

import dis
import importlib
import inspect
import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import fields
from pathlib import Path
from typing import Any, Literal, get_args, get_origin
from unittest.mock import Mock

import yaml

SURFACE = Path(__file__).with_name("surface.txt")
ROOT = Path(importlib.import_module("pipelines").__path__[0]).parent


def commands() -> Iterator[str]:
    """Each option, alone and with the choices that it has."""
    import typer

    from pipelines.cli import app

    group: Any = typer.main.get_command(app)
    for name, command in {"": group, **group.commands}.items():
        called = f"gwm {name}".strip()
        yield called
        kinds = inspect.signature(command.callback, eval_str=True).parameters
        for parameter in command.params:
            if parameter.param_type_name == "argument":
                yield f"{called} {parameter.name.removeprefix('former_').upper()}{'...' * (parameter.nargs < 0)}"
                continue
            for option in (*parameter.opts, *parameter.secondary_opts):
                yield f"{called} {option}"
                yield from (f"{called} {option} {value}" for value in _samples(kinds[parameter.name].annotation))


def _samples(kind: Any) -> list[str]:
    """Return the choices of an option, and a broken number for one that takes them."""
    if get_origin(kind) is Literal:
        return list(get_args(kind))
    if kind is float:
        return ["0.5"]
    return [sample for part in get_args(kind)[:1] for sample in _samples(part)]


def deployments() -> Iterator[str]:
    from prefect.flows import load_flow_from_entrypoint

    for deployment in yaml.safe_load((ROOT / "prefect.yaml").read_text())["deployments"]:
        flow = load_flow_from_entrypoint(str(ROOT / deployment["entrypoint"]))
        called = f"prefect deployment run {flow.name}/{deployment['name']}"
        yield f"{called}: {deployment['entrypoint']}"
        yield from (f"{called} --param {name}" for name in flow.parameters.properties)


def variables() -> Iterator[str]:
    from tasks.settings import Settings

    for name, field in Settings.model_fields.items():
        parts = [f"_{part.name}" for part in fields(field.annotation)] if name == "decode" else [""]
        yield from (f"GWM_{name}{part}".upper() for part in parts)
    yield from re.findall(r"\$(GWM_\w+)", (ROOT / "prefect.yaml").read_text())


def experiments() -> Iterator[str]:
    """Presets and settings; those of a method by its name."""
    resolve = _either("tasks.experiment", "tasks.config").resolve_experiment
    for path in (ROOT / "pipelines" / "experiments").glob("*.yaml"):
        yield f"gwm train --experiment {path.stem}"
    methods = ["gwm"]
    with suppress(ImportError):
        methods = list(getattr(importlib.import_module("model.methods"), "METHODS", methods))
    for method in methods:
        for key in _keys(resolve({"name": "any"}, [f"method.name={method}"]).model_dump(mode="json")):
            yield f"gwm train --set {f'method.name={method} --set ' if key.startswith('method.') else ''}{key}"
    with suppress(AttributeError):  # a dump leaves out the teacher of a preset that has none
        yield from (f"gwm train --set teacher.{key}" for key in vars(resolve({"name": "any"}, []).teacher))
    with suppress(ImportError):
        yield from (f"gwm train --set {key}" for key in importlib.import_module("tasks.former").LEGACY_SETTINGS)


def names() -> Iterator[str]:
    """Names of weights, benchmarks, tables, and reasons of rejections."""
    yield from (
        f"gwm weights {name}" for name in _either("tasks.weights._catalogue", "tasks.named_weights").NAMED_WEIGHTS
    )
    yield from (
        f"gwm evaluate --benchmark {name}"
        for name in _either("tasks.evaluation.benchmarks", "tasks.benchmarks").BENCHMARKS
    )
    ablation = _either("tasks.evaluation.ablation", "tasks.ablation")
    for name, table in (ablation.TABLES if hasattr(ablation, "TABLES") else ablation.ablation_tables()).items():
        yield from (f"gwm ablate {name} --rows {row.name}" for row in table.rows)
    yield from (f"gwm rejected --reason {name}" for name in importlib.import_module("tasks.errors").REJECTION_REASONS)


def package() -> Iterator[str]:
    """What ``import gwm`` gives."""
    with suppress(ImportError):
        import gwm

        for name in gwm.__all__:
            found = getattr(gwm, name)
            yield f"gwm.{name}"
            if inspect.isclass(found):
                yield from (f"gwm.{name}.{part}" for part in (*vars(found), *found.__annotations__) if part[0] != "_")
                yield from _members(name, found)
            elif callable(found):
                yield from (f"gwm.{name}({parameter}=...)" for parameter in inspect.signature(found).parameters)


def _members(name: str, kind: type) -> Iterator[str]:
    """The attributes that a class's constructor sets, and the parameters of the constructor and of public methods."""
    for member, method in vars(kind).items():
        if inspect.isfunction(method) and (member == "__init__" or member[0] != "_"):
            called = f"gwm.{name}.{member}".removesuffix(".__init__")
            parameters = list(inspect.signature(method).parameters)[1:]
            yield from (f"{called}({parameter}=...)" for parameter in parameters if parameter[0] != "_")
            stored = (step.argval for step in dis.get_instructions(method) if step.opname == "STORE_ATTR")
            yield from (f"gwm.{name}.{attribute}" for attribute in stored if attribute[0] != "_")


def routes() -> Iterator[str]:
    """The HTTP routes of ``gwm review`` and ``gwm watch`` with their query parameters."""
    for command, builder in (("review", "build_app"), ("watch", "_build_app")):
        with suppress(ModuleNotFoundError):
            app = getattr(importlib.import_module(f"pipelines.{command}._app"), builder)(Mock(), "")
            for path, methods in app.openapi()["paths"].items():
                for method, operation in methods.items():
                    called = f"gwm {command}: {method.upper()} " + re.sub(r"{.*?}", "{}", path)  # clients send no names
                    yield called
                    yield from (f"{called}?{p['name']}" for p in operation.get("parameters", ()) if p["in"] == "query")


def output_formats() -> Iterator[str]:
    with suppress(ImportError):
        from tasks.segmentation import MASK_FORMATS

        yield from (f"gwm segment --format {name}" for name in MASK_FORMATS)


def surface() -> set[str]:
    """Return all of it."""
    parts = (commands, deployments, variables, experiments, names, package, routes, output_formats)
    return {line for part in parts for line in part()}


def _either(*modules: str) -> Any:
    """Import what this release calls by one of these names."""
    for name in modules:
        with suppress(ModuleNotFoundError):
            return importlib.import_module(name)
    raise ModuleNotFoundError(" or ".join(modules))


def _keys(tree: dict[str, Any], prefix: str = "") -> Iterator[str]:
    for key, value in tree.items():
        yield from _keys(value, f"{prefix}{key}.") if isinstance(value, dict) else [prefix + key]


def main() -> None:
    recorded = set(SURFACE.read_text().splitlines()) if SURFACE.exists() else set()
    SURFACE.write_text("\n".join(sorted(recorded | surface())) + "\n")


if __name__ == "__main__":
    main()
