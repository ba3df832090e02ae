"""``gwm doctor``: check that this machine has everything that the commands need.

No check raises. ``fail`` means that something is broken; ``warn`` means that gwm works with a limitation.
"""

from __future__ import annotations

import os
import platform
import shutil
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Literal

import torch
from huggingface_hub import get_hf_file_metadata, is_offline_mode
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from model.errors import GwmError
from pipelines.runtime import servers
from pipelines.runtime.safeguards import require_readable_database
from tasks.base.settings import Settings
from tasks.compute.allocation import gpu_problem, num_cpus, total_memory
from tasks.decoding.session import confinement
from tasks.storage.location import location, prove_writable, require_atomic_create
from tasks.weights.catalogue import DINOV2_WEIGHTS, NAMED_WEIGHTS, SAM2_WEIGHTS, web_address
from tasks.weights.fetch import cached_file, fetch_weights

Status = Literal["ok", "warn", "fail"]
NETWORK_SECONDS = 3.0
MIN_MEMORY_GB = 8  # peak of the demo
MIN_DISK_GB = 5


@dataclass(frozen=True)
class Finding:
    """One line of the doctor's table."""

    area: str
    name: str
    status: Status
    detail: str


def examine(settings: Settings, *, places: tuple[str, ...] = (), offline: bool = False) -> list[Finding]:
    """Run every check. ``places`` are additional URIs that must be writable; ``offline`` skips weight lookups."""
    return [
        *_python(),
        *_accelerators(settings),
        *_machine(settings),
        _decoding(),
        *_weights(settings, offline),
        *_storage(settings, places),
        _prefect_database(),
        _port(settings, "prefect", servers.PREFECT_PORT),
        _port(settings, "mlflow", servers.MLFLOW_PORT),
    ]


def _python() -> Iterator[Finding]:
    """Compare the interpreter and the packages with what the project requires."""
    version = platform.python_version()
    try:
        wanted = SpecifierSet(metadata.metadata("gwm")["Requires-Python"])
        requirements = metadata.requires("gwm") or []
    except metadata.PackageNotFoundError:
        yield Finding("packages", "gwm", "fail", "not installed: run make setup")
        return
    fits = wanted.contains(version, prereleases=True)
    detail = f"{version} at {sys.executable}" + ("" if fits else f"; needs {wanted}")
    yield Finding("python", "interpreter", "ok" if fits else "fail", detail)
    yield from (_package(Requirement(line)) for line in requirements)


def _package(requirement: Requirement) -> Finding:
    try:
        version = metadata.version(requirement.name)
    except metadata.PackageNotFoundError:
        return Finding("packages", requirement.name, "fail", f"missing; needs {requirement}: run make setup")
    if requirement.specifier.contains(version, prereleases=True):
        return Finding("packages", requirement.name, "ok", version)
    detail = f"{version}; needs {requirement.specifier}: run make setup"
    return Finding("packages", requirement.name, "fail", detail)


def _accelerators(settings: Settings) -> Iterator[Finding]:
    if settings.device == "cpu":
        yield Finding("accelerators", "cuda", "ok", "not used (GWM_DEVICE=cpu)")
    elif fault := gpu_problem():
        if settings.device == "cuda" and not settings.ray_address:
            yield Finding("accelerators", "cuda", "fail", f"GWM_DEVICE=cuda, but {fault}; use auto or cpu")
        else:
            yield Finding("accelerators", "cuda", "warn", f"{fault}; networks run on the CPU")
    else:
        for index in range(torch.cuda.device_count()):
            device = torch.cuda.get_device_properties(index)
            detail = f"{device.name}, {device.total_memory / 2**30:.0f} GB, CUDA {torch.version.cuda}"
            yield Finding("accelerators", f"cuda:{index}", "ok", detail)


def _machine(settings: Settings) -> Iterator[Finding]:
    memory_gb = total_memory() / 2**30
    disk_gb = shutil.disk_usage(settings.home_path).free / 2**30
    yield Finding("machine", "cpus", "ok", str(num_cpus()))
    detail = f"{memory_gb:.1f} GB (the demo takes up to {MIN_MEMORY_GB})"
    yield Finding("machine", "memory", "ok" if memory_gb >= MIN_MEMORY_GB else "warn", detail)
    detail = f"{disk_gb:.0f} GB free at {settings.home_path}"
    yield Finding("machine", "disk", "ok" if disk_gb >= MIN_DISK_GB else "warn", detail)


def _decoding() -> Finding:
    """Decode a video in the sandbox, as ingest does, and report which of its restrictions work on this machine."""
    try:
        found = confinement()
    except GwmError as error:
        return Finding("video", "decoding process", "fail", str(error))
    works = {"no network": found.has_no_network, "system calls filtered": found.has_filtered_calls}
    missing = ", ".join(name for name, is_so in works.items() if not is_so)
    if not missing:
        return Finding("video", "decoding process", "ok", ", ".join(["confined", *works]))
    detail = (
        f"time and memory limits work, but these restrictions do not: {missing}; ingest only footage that you trust"
    )
    return Finding("video", "decoding process", "warn", detail)


def _weights(settings: Settings, offline: bool) -> list[Finding]:
    """Check the weights that the default commands download; ``gwm weights`` lists the optional ones."""
    wanted = {}
    if settings.features != "none":
        wanted[DINOV2_WEIGHTS] = "gwm segment has no objectness prior, and gives coarser masks"
        if settings.clicks == "sam2":
            wanted[SAM2_WEIGHTS] = "gwm review needs GWM_CLICKS=label-free"
    unused = [name for name in (DINOV2_WEIGHTS, SAM2_WEIGHTS) if name not in wanted]
    return [
        *(_weights_file(name, settings.weights_path, offline, otherwise) for name, otherwise in wanted.items()),
        *(Finding("weights", name, "ok", "not needed with these GWM_FEATURES and GWM_CLICKS") for name in unused),
    ]


def _weights_file(name: str, cache: Path, offline: bool, otherwise: str) -> Finding:
    """Verify the hash of cached weights. Only missing ones are looked up on the network."""
    file = cached_file(name, cache)
    url = web_address(NAMED_WEIGHTS[name].url)
    if file.is_file():
        try:
            fetch_weights(name, cache=cache)
        except GwmError as error:
            return Finding("weights", name, "fail", str(error))
        return Finding("weights", name, "ok", f"cached at {file}")
    problem = "not cached"
    if not offline and not is_offline_mode():
        try:
            get_hf_file_metadata(url, timeout=NETWORK_SECONDS)
        except Exception as error:  # the hub's client raises errors of its own and of its HTTP library
            problem = f"not cached, and {url} is not reachable ({type(error).__name__})"
        else:
            return Finding("weights", name, "ok", f"will be downloaded on first use from {url}")
    return Finding("weights", name, "warn", f"{problem}; put the file at {file}, or {otherwise}")


def _prefect_database() -> Finding:
    try:
        require_readable_database(os.environ)
    except GwmError as error:
        return Finding("databases", "prefect", "fail", str(error))
    return Finding("databases", "prefect", "ok", "no local database that the installed Prefect cannot open")


def _storage(settings: Settings, places: tuple[str, ...]) -> Iterator[Finding]:
    """Write to every configured location, and test conditional writes in those that may hold a dataset."""
    named = [("home", str(settings.home_path)), ("runs", settings.runs_root), *(("given", place) for place in places)]
    if settings.mlflow_artifacts_uri is not None:
        named.append(("artifacts", settings.mlflow_artifacts_uri))
    for name, uri in named:
        try:
            place = location(uri)
            prove_writable(place)
            yield Finding("storage", name, "ok", f"{uri} is writable")
            if name == "given" and not place.is_local:
                require_atomic_create(place)
                yield Finding("storage", "commits", "ok", f"{uri} lets only one of several concurrent writers commit")
        except GwmError as error:
            yield Finding("storage", name, "fail", str(error))


def _port(settings: Settings, server: str, port: int) -> Finding:
    if url := servers.running_url(server, settings):
        return Finding("ports", server, "ok", f"running at {url} (gwm up)")
    if servers.port_is_free(port):
        return Finding("ports", server, "ok", f"{port} is free")
    return Finding("ports", server, "warn", f"{port} is taken; start with gwm up --{server}-port N")
