from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tasks.base.errors import FootageError, ServiceError, WeightsError
from tasks.base.settings import Settings
from tasks.compute.cluster import ray_session
from tasks.compute.pool import pool_session, run_in_order, run_pool
from tasks.compute.scheduler import PoolResult
from tasks.compute.shares import HERE, PoolResources
from tests.architecture import ROOT

TWO = PoolResources(num_actors=2, num_cpus=0.5, num_gpus=0)


def wait_until(done: Callable[[], bool], seconds: int = 240) -> None:
    for _ in range(10 * seconds):
        if done():
            return
        time.sleep(0.1)
    raise AssertionError(f"{seconds} seconds passed")


class Moody:
    """Squares numbers; some items make it raise, some kill its process, once or always."""

    def __init__(self, folder: str, mood: str = "good") -> None:
        if mood == "raise":
            raise WeightsError("no weights here")
        if mood == "die":
            os._exit(3)
        self.folder = Path(folder)
        (self.folder / f"started_{os.getpid()}").touch()

    def run(self, item: int | str) -> int:
        if item == "poison":
            raise FootageError("corrupt", "at frame 3")
        if item == "kill":
            os._exit(139)
        if item == "kill once":
            try:
                (self.folder / "killed").touch(exist_ok=False)
            except FileExistsError:
                return -1
            os._exit(139)
        if item == "slow":
            wait_until((self.folder / "go on").exists)
            return 0
        assert isinstance(item, int)
        time.sleep(0.01)
        return item * item


def _run(folder: Path, items: list[int | str], mood: str = "good") -> dict[object, PoolResult[int | str]]:
    results: dict[object, PoolResult[int | str]] = {}

    def keep(result: PoolResult[int | str]) -> None:
        assert result.item not in results
        results[result.item] = result

    run_pool(Moody, (str(folder), mood), items, resources=TWO, on_result=keep)
    return results


def test_every_item_ends_as_one_result(ray_cluster: None, tmp_path: Path) -> None:
    items: list[int | str] = [*range(20), "poison", "kill", "kill once", *range(20, 30)]
    results = _run(tmp_path, items)
    assert set(results) == set(items)
    assert all(results[item].value == item * item for item in range(30))
    poison = results["poison"]
    killed = results["kill"]
    assert poison.status == "raised"
    assert isinstance(poison.error, FootageError)
    assert poison.error.reason == "corrupt"
    assert (killed.status, killed.attempts) == ("died", 2)
    assert results["kill once"].value == -1
    assert 3 <= len(list(tmp_path.glob("started_*"))) <= 5  # two, and one in place of each that was killed


class Chapters:
    """Reads a book of nine chapters. Some take longer than the next, the third can not be read, the fifth is heavy."""

    def __init__(self) -> None:
        self._last = -1

    def run(self, number: int) -> str | None:
        assert number > self._last
        self._last = number
        time.sleep(0.2 * (number % 2 == 0))
        if number == 2:
            raise FootageError("corrupt", "torn out")
        if number == 4:
            os._exit(139)
        return f"chapter {number}" if number < 9 else None


def test_results_of_unknown_number_come_in_order(ray_cluster: None) -> None:
    found = list(run_in_order(Chapters, (), resources=TWO))
    assert [result.item for result in found] == list(range(9))
    assert [result.status for result in found] == ["done", "done", "raised", "done", "died", *["done"] * 4]
    assert found[8].value == "chapter 8"


def test_an_exception_of_the_constructor_is_raised_as_it_is(ray_cluster: None, tmp_path: Path) -> None:
    with pytest.raises(WeightsError, match="no weights here"):
        _run(tmp_path, [1, 2], mood="raise")


def test_processes_that_die_at_their_start_are_no_fault_of_items(ray_cluster: None, tmp_path: Path) -> None:
    with pytest.raises(ServiceError, match="died before their first item"):
        _run(tmp_path, [1, 2], mood="die")


def test_an_error_in_the_callback_ends_the_pool(ray_cluster: None, tmp_path: Path) -> None:
    def fail(result: PoolResult[int]) -> None:
        results.append(result)
        raise KeyError(result.item)

    results: list[PoolResult[int]] = []
    with pytest.raises(KeyError):
        run_pool(Moody, (str(tmp_path),), range(5), resources=TWO, on_result=fail)
    assert len(results) == 1


def test_reservations_return_while_the_last_items_are_under_way(ray_cluster: None, tmp_path: Path) -> None:
    import ray

    before = ray.cluster_resources()["CPU"]
    wait_until(lambda: ray.available_resources()["CPU"] == before)  # actors of other tests are gone
    seen: list[float] = []

    def look(result: PoolResult[int | str]) -> None:
        if result.item == 1:  # "slow" is still under way on the other actor
            wait_until(lambda: ray.available_resources()["CPU"] == before - 0.5)
            seen.append(ray.available_resources()["CPU"])
            (tmp_path / "go on").touch()

    run_pool(Moody, (str(tmp_path),), ["slow", 1], resources=TWO, on_result=look)
    assert seen == [before - 0.5]


def test_actors_that_wait_for_room_are_seen_by_an_autoscaler_and_never_start_for_nothing(
    ray_cluster: None, tmp_path: Path
) -> None:
    import ray
    from ray.autoscaler.v2.sdk import get_cluster_resource_state

    gcs = ray._raylet.GcsClient(address=ray.get_runtime_context().gcs_address)
    cpus = ray.cluster_resources()["CPU"]
    seen: list[int] = []

    def waiting() -> int:
        requests = get_cluster_resource_state(gcs).pending_resource_requests
        return sum(each.count for each in requests if each.request.resources_bundle["CPU"] == cpus)

    def look(result: PoolResult[int]) -> None:
        if result.item == 0:
            wait_until(lambda: waiting() == 3)
            seen.append(waiting())

    all_of_it = PoolResources(num_actors=1, num_cpus=cpus, num_gpus=0, num_waiting=3)
    run_pool(Moody, (str(tmp_path),), range(9), resources=all_of_it, on_result=look)
    assert seen == [3]
    wait_until(lambda: ray.available_resources().get("CPU") == cpus)
    assert len(list(tmp_path.glob("started_*"))) == 1


def test_no_actors_means_this_process(tmp_path: Path) -> None:
    results: dict[object, PoolResult[int | str]] = {}
    with pool_session(Settings(ingest_actors=0)):
        run_pool(
            Moody,
            (str(tmp_path),),
            [3, "poison"],
            resources=HERE,
            on_result=lambda result: results.update({result.item: result}),
        )
    assert [path.name for path in tmp_path.iterdir()] == [f"started_{os.getpid()}"]
    assert (results[3].value, results["poison"].status) == (9, "raised")
    assert isinstance(results["poison"].error, FootageError)


def test_a_ray_that_starts_too_slowly_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    def too_slow(*, address: str, **_: object) -> None:
        assert address == "local"  # not a cluster that somebody else started on this machine
        raise Exception("The current node timed out during startup.")  # what Ray 2.60 raises

    monkeypatch.setattr("ray.is_initialized", lambda: False)
    monkeypatch.setattr("ray.init", too_slow)
    with (
        pytest.raises(ServiceError, match="cannot start a local Ray: The current node timed out"),
        ray_session(Settings()),
    ):
        pytest.fail("there is no Ray")


def test_a_job_of_the_cluster_may_name_the_store(
    ray_cluster: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As by ``ray job submit --runtime-env-json '{"env_vars": {"AWS_ENDPOINT_URL": ...}}'``."""
    import ray

    store = {"AWS_ENDPOINT_URL": "http://127.0.0.1:9", "GWM_RAY_ADDRESS": ray.get_runtime_context().gcs_address}
    job = {"RAY_JOB_CONFIG_JSON_ENV_VAR": json.dumps({"runtime_env": {"env_vars": store}, "metadata": {}})}
    code = """
import ray
from tasks.compute.cluster import ray_session
from tasks.base.settings import Settings
with ray_session(Settings()):
    print(ray.get_runtime_context().runtime_env["env_vars"]["AWS_ENDPOINT_URL"])
"""
    environment = {**os.environ, **store, **job}
    done = subprocess.run([sys.executable, "-c", code], env=environment, cwd=ROOT, capture_output=True, text=True)
    assert done.stdout == "http://127.0.0.1:9\n", done.stderr
