"""The start of a Ray node: once, with time for a busy machine, and without queries of cloud metadata addresses."""

import os
import subprocess
import sys
from types import SimpleNamespace

import pytest
from ray._private.node import Node

from tasks.base.errors import ServiceError
from tasks.base.settings import RAY_DEFAULTS, Settings, prepare_process
from tasks.compute import ray_start, start_node
from tasks.compute.cluster import _start_local, ray_session
from tests.architecture import ROOT


def test_a_start_that_fails_is_not_repeated_and_leaves_no_process_behind(monkeypatch):
    def command(name):
        return [sys.executable, "-c", "import time; time.sleep(60)", name]

    started = []

    def start(**_):
        started.append(subprocess.Popen(command("/ray/gcs_server")))
        raise Exception("The current node timed out during startup.")  # Ray 2.60's own

    monkeypatch.setattr("ray.is_initialized", lambda: False)
    monkeypatch.setattr("ray.init", start)
    with subprocess.Popen(command("of somebody else")) as other:
        with pytest.raises(ServiceError), ray_session(Settings()):
            pass
        assert [process.wait() for process in started] == [-9]
        assert other.poll() is None
        other.kill()


def test_a_raylet_that_has_exited_is_not_waited_for(monkeypatch):
    def unknown(*_):
        raise RuntimeError("not registered")

    monkeypatch.setattr("ray._private.services.get_node", unknown)
    raylet = SimpleNamespace(process=SimpleNamespace(poll=iter([None, 1]).__next__))
    node = SimpleNamespace(all_processes={"raylet": [raylet]}, gcs_address="", _node_id="", get_logs_dir_path=str)
    with pytest.raises(RuntimeError, match="raylet exited with status 1"):
        ray_start._wait_until_registered(node)


def test_a_local_ray_does_not_start_the_process_that_queries_cloud_metadata(monkeypatch):
    monkeypatch.setattr(Node, "start_api_server", lambda *_, **__: pytest.fail("it was started"))
    monkeypatch.setattr("ray.init", lambda **_: Node.start_api_server(None, include_dashboard=False))
    _start_local(Settings())


def test_the_head_of_a_slurm_job_does_not_start_it_either(monkeypatch):
    def node(*_, head, **__):
        Node.start_api_server(None, include_dashboard=None)
        sys.exit(f"head: {head}")

    monkeypatch.setattr(Node, "start_api_server", lambda *_, **__: pytest.fail("it was started"))
    monkeypatch.setattr("ray._private.node.Node", node)
    with pytest.raises(SystemExit, match="head: True"):
        start_node.main(["--head", "--port=0", "--node-ip-address=127.0.0.1", "--disable-usage-stats"])


def test_a_head_generates_a_private_token_and_demands_it(tmp_path, monkeypatch):
    monkeypatch.delenv("RAY_AUTH_MODE")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(start_node, "reload_ray_config", lambda: None)
    monkeypatch.setattr(start_node.start, "main", lambda _: sys.exit(os.environ.get("RAY_AUTH_MODE")))
    file = tmp_path / ".ray/auth_token"
    tokens = set()
    for _ in range(2):
        with pytest.raises(SystemExit, match="token"):
            start_node.main(["--head"])
        assert file.stat().st_mode & 0o777 == 0o600
        tokens.add(file.read_text())
        file.chmod(0o644)  # as Ray writes it
    assert [len(token) for token in tokens] == [64]


def test_a_prepared_process_does_not_change_its_environment_again(monkeypatch):
    monkeypatch.setenv("https_proxy", "http://proxy.invalid")
    prepare_process()
    with monkeypatch.context() as patched:
        patched.setattr("os.putenv", lambda name, _: pytest.fail(f"{name} was set"))
        patched.setattr("ray.is_initialized", lambda: False)
        patched.setattr("ray.init", lambda **_: None)
        patched.setattr("ray.shutdown", lambda: None)
        for address in (None, "head:6379"):
            with ray_session(Settings(ray_address=address)):
                pass


SLOW_AGENTS = """
import os, sys, time
if any(word.endswith(("dashboard/agent.py", "agent/main.py")) for word in sys.orig_argv):
    time.sleep(35)
"""
NICENESS = """
import os, ray
from tasks.compute.cluster import ray_session
from tasks.base.settings import Settings
with ray_session(Settings(ray_cpus=1)):
    print(ray.get(ray.remote(lambda: os.nice(0)).remote()) - os.nice(0))
"""


@pytest.mark.minutes
def test_ray_starts_although_its_agents_are_slow_and_its_workers_have_normal_priority(tmp_path):
    """As on a busy machine, the agents exceed Ray's limits of 15 and 30 seconds."""
    (tmp_path / "sitecustomize.py").write_text(SLOW_AGENTS)
    environment = {name: value for name, value in os.environ.items() if name not in RAY_DEFAULTS}
    environment["PYTHONPATH"] = str(tmp_path)
    done = subprocess.run([sys.executable, "-c", NICENESS], env=environment, cwd=ROOT, capture_output=True, text=True)
    assert done.stdout == "0\n", done.stderr
