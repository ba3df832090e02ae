import subprocess
import sys

import pytest
from ray._private.node import Node

from tasks.compute.cluster import _start_local, _start_with_retries
from tasks.settings import Settings

SLOW = Exception("The current node timed out during startup. This could happen because ...")  # Ray 2.60's own


@pytest.mark.parametrize(
    ("failures", "starts", "ends_with"), [([SLOW], 2, None), ([SLOW] * 3, 3, SLOW), ([ValueError("no")], 1, ValueError)]
)
def test_ray_is_started_again_where_the_machine_was_too_busy(failures, starts, ends_with):
    tried, left = [], list(failures)

    def start():
        tried.append(1)
        if left:
            raise left.pop(0)

    if ends_with is None:
        _start_with_retries(start)
    else:
        with pytest.raises(ends_with if isinstance(ends_with, type) else Exception):
            _start_with_retries(start)
    assert len(tried) == starts


def test_a_start_that_fails_leaves_no_process_behind():
    def command(name):
        return [sys.executable, "-c", "import time; time.sleep(60)", name]

    started = []

    def start():
        started.append(subprocess.Popen(command("/ray/gcs_server")))
        if len(started) == 1:
            raise SLOW

    with subprocess.Popen(command("of somebody else")) as other:
        _start_with_retries(start)
        assert started[0].wait(10) == -9
        assert started[1].poll() is other.poll() is None
        for process in (started[1], other):
            process.kill()
            process.wait()


def test_a_local_ray_does_not_start_the_process_that_queries_cloud_metadata(monkeypatch):
    monkeypatch.setattr(Node, "start_api_server", lambda *_, **__: pytest.fail("it was started"))
    monkeypatch.setattr("ray.init", lambda **_: Node.start_api_server(None, include_dashboard=False))
    _start_local(Settings())
