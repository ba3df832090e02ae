"""One Prefect server for all flow tests, and footage small enough for them."""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

if "PREFECT_HOME" not in os.environ:  # Prefect reads it when it is imported, which the test modules do
    os.environ["PREFECT_HOME"] = tempfile.mkdtemp(prefix="gwm-tests-prefect-")
    atexit.register(shutil.rmtree, os.environ["PREFECT_HOME"], ignore_errors=True)


@pytest.fixture(scope="package", autouse=True)
def _without_ray() -> Iterator[None]:
    """Do all work in the process of the test: Ray's processes import torch anew, and test_object_storage has them."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("GWM_INGEST_ACTORS", "0")
        patched.setenv("GWM_TRAIN_WORKERS", "0")
        patched.setenv("GWM_RAY_CPUS", "1")
        yield


@pytest.fixture(scope="session")
def prefect_server() -> Iterator[None]:
    """A Prefect server with a database of its own; flows that are called run against it."""
    from prefect.testing.utilities import prefect_test_harness

    with prefect_test_harness(server_startup_timeout=280):
        yield


@pytest.fixture(scope="session")
def rendered(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Two short rendered clips with their masks, as the demo has them."""
    from tasks.synthetic.footage import render_footage

    folder = tmp_path_factory.mktemp("rendered")
    render_footage(folder, num_clips=2, num_frames=6, size=(64, 112))
    return folder
