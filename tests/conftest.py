"""Fixtures of all tests: a quiet environment of their own, seeded randomness and one Ray cluster for the session."""

from __future__ import annotations

import atexit
import gc
import os
import random
import sqlite3
import sys
import tempfile
import uuid
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import hypothesis
import numpy as np
import pytest
import torch

from tasks.base.settings import RAY_DEFAULTS
from tests import s3_server
from tests.shared import SHARED, shared_or_skip
from tests.startup import python_path

pytest_plugins = ["tests.crashes", "tests.rotation", "tests.scheduling", "tests.summary"]

# With any of these, Typer or rich write colour codes even into a pipe, which splits the words that tests look for.
for _name in ("GITHUB_ACTIONS", "FORCE_COLOR", "PY_COLORS", "TTY_COMPATIBLE"):
    os.environ.pop(_name, None)
s3_server.prepare_environment()
os.environ.setdefault("DO_NOT_TRACK", "1")
os.environ.setdefault("RAY_AUTH_MODE", "disabled")
os.environ.setdefault("AWS_EC2_METADATA_DISABLED", "true")  # S3 clients without credentials would ask for some
os.environ.update({name: value for name, value in RAY_DEFAULTS.items() if name not in os.environ})
os.environ.setdefault("RAY_TRAIN_ENABLE_STATE_TRACKING", "0")
os.environ.setdefault("RAY_TRAIN_ENABLE_PREEMPTION_WATCHER", "0")  # a process less for each group of workers
os.environ.setdefault("RAY_TRAIN_HEALTH_CHECK_INTERVAL_S", "0.5")  # how late the end of a training is seen
os.environ.setdefault("MLFLOW_DISABLE_TELEMETRY", "true")
os.environ.setdefault("PREFECT_SERVER_ANALYTICS_ENABLED", "false")
os.environ.setdefault("PREFECT_API_AUTH_STRING", uuid.uuid4().hex)  # for the flows that tests run in other processes
os.environ.setdefault("GWM_FEATURES", "none")  # tests that need the weights ask for them
os.environ["PYTHONPATH"] = python_path(os.environ.get("PYTHONPATH"))

# Neither a busy machine nor chance may fail a property test.
hypothesis.settings.register_profile(
    "gwm", deadline=None, derandomize=True, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("gwm")

torch.set_num_threads(1)  # small tensors gain nothing from more, and on a busy machine lose twentyfold by waiting


def _skip_prefect_exit_hooks() -> None:
    """Keep a forked child, such as a DataLoader worker, from exiting with code 1 if an earlier test has run a flow.

    Prefect resets its services in the child, and its exit hook then fails an assertion when it drains them.
    """
    if services := sys.modules.get("prefect._internal.concurrency.services"):
        services._QueueServiceBase.drain = lambda *_, **__: False


os.register_at_fork(after_in_child=_skip_prefect_exit_hooks)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector from scanning the imported libraries, which takes a second each time."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
        atexit.register(gc.unfreeze)  # or extension modules report their objects as leaked


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("shared"):
        shared_or_skip(SHARED)


@pytest.fixture(scope="session")
def homes(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder for the homes of all tests, because each ``mktemp`` lists all earlier folders."""
    return tmp_path_factory.mktemp("homes")


@pytest.fixture(autouse=True)
def _own_environment(homes: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Give every test an empty home, and undo what it did to the environment and to the random generators."""
    environment = dict(os.environ)
    monkeypatch.setenv("GWM_HOME", tempfile.mkdtemp(prefix="gwm_home", dir=homes))
    random.seed(0)
    np.random.seed(0)
    torch.manual_seed(0)
    torch.set_num_threads(1)  # a training may have set more
    yield
    os.environ.clear()
    os.environ.update(environment)


@pytest.fixture(autouse=True)
def _quick_mlflow(tmp_path_factory: pytest.TempPathFactory) -> None:
    """Make MLflow copy its empty database: building one takes two seconds, and most tests have a home of their own."""
    database = sys.modules.get("mlflow.store.db.utils")  # MLflow is slow to import, so only where a test did
    if database is None or hasattr(database, "copied_from"):
        return
    template = database.copied_from = tmp_path_factory.mktemp("mlflow") / "empty.db"
    build = database._upgrade_db

    def build_or_copy(engine: Any) -> None:
        is_first = not template.exists()
        if is_first:
            build(engine)
        with closing(sqlite3.connect(template)) as kept, closing(engine.raw_connection()) as made:
            source, target = (made.driver_connection, kept) if is_first else (kept, made.driver_connection)
            source.backup(target)

    database._upgrade_db = build_or_copy


@pytest.fixture(scope="session", autouse=True)
def _ray_starts_as_in_the_product() -> Iterator[None]:
    """Start the Ray nodes of this process without queries of cloud metadata addresses, and with a long timeout."""
    from tasks.compute.ray_start import long_start_timeout, without_usage_stats_process

    with without_usage_stats_process(), long_start_timeout():
        yield


@pytest.fixture(scope="session")
def ray_cluster(_ray_starts_as_in_the_product: None) -> Iterator[None]:
    """One local Ray without a dashboard for all tests that need one."""
    import ray

    ray.init(
        address="local",
        num_cpus=4,
        include_dashboard=False,
        object_store_memory=200 * 2**20,
        logging_level="ERROR",
        log_to_driver=False,
        runtime_env={"env_vars": {"PYTHONPATH": python_path(Path(__file__).resolve().parents[1])}},
    )
    yield
    ray.shutdown()


@pytest.fixture(scope="session")
def s3_store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[s3_server.S3Server]:
    """One S3 server for the session, with an empty bucket. Whoever kills it starts it again."""
    if s3_server.IS_GIVEN:
        pytest.skip("kills the S3 server; this one was given")
    server = s3_server.S3Server(tmp_path_factory.mktemp("s3") / "store")
    server.start()
    s3_server.make_bucket()
    yield server
    server.kill()


@pytest.fixture(scope="session")
def s3_bucket(request: pytest.FixtureRequest) -> Iterator[str]:
    """URI of the bucket of a running S3 server."""
    if s3_server.IS_GIVEN:
        s3_server.make_bucket()
    else:
        request.getfixturevalue("s3_store")
    yield f"s3://{s3_server.BUCKET}"
    if s3_server.IS_GIVEN:
        s3_server.remove_bucket()


@pytest.fixture
def s3_root(s3_bucket: str, tmp_path: Path) -> str:
    """URI of a folder of this test's own on a running S3 server: what ``tmp_path`` is on a disk."""
    return f"{s3_bucket}/{tmp_path.name}-{uuid.uuid4().hex[:8]}"


@pytest.fixture
def pretrained_weights(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Switch on the pretrained networks that users get. Each is downloaded once, into pytest's cache."""
    monkeypatch.setenv("GWM_FEATURES", "auto")
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(request.config.cache.mkdir("weights")))


@pytest.fixture
def sam2_weights(pretrained_weights: None) -> Path:
    """The checkpoint of SAM 2 (156 MB)."""
    from tasks.weights.catalogue import SAM2_WEIGHTS
    from tasks.weights.fetch import fetch_weights

    return fetch_weights(SAM2_WEIGHTS).path
