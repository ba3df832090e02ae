"""Kills the driver, its workers and the S3 server at random, by seed, while ``killed_masks`` runs."""

from __future__ import annotations

import json
import random
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import psutil
import ray

from tests.s3_server import S3Server
from tests.tasks.ingest.test_ingest_kills import is_actor


class Tormentor:
    """Runs the command again and again, and kills something after every few clips, until one run segments the rest."""

    def __init__(self, arguments: list[str], server: S3Server, seed: int) -> None:
        self._arguments = [ray.get_runtime_context().gcs_address, *arguments]
        self._server = server
        self._random = random.Random(seed)
        self.kills: Counter[str] = Counter()

    def run(self, require_whole: Callable[[], object], *, clips_between: int) -> dict[str, object]:
        """Return what the last run reports."""
        while True:
            command = [sys.executable, "-m", "tests.tasks.support.killed_masks", *self._arguments]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as driver:
                assert driver.stdout is not None
                left = self._random.randint(1, clips_between)
                told = []
                for line in driver.stdout:
                    told.append(line)
                    left -= 1
                    if left == 0:
                        left = self._random.randint(1, clips_between)
                        self._kill_something(driver)
            require_whole()
            assert driver.returncode <= 0, "an error ended it"
            if (
                driver.returncode == 0 and not (found := json.loads(told[-1]))["failed"]
            ):  # a clip whose worker died twice
                return dict(found)

    def _kill_something(self, driver: subprocess.Popen[str]) -> None:
        what = self._random.choice(["driver", "worker", "worker", "server"])
        self.kills[what] += 1
        if what == "driver":
            driver.kill()
        elif what == "server":
            self._server.kill()
            time.sleep(self._random.uniform(0, 3))
            self._server.start()
        elif actors := [each for each in psutil.Process().children(recursive=True) if is_actor(each)]:
            with suppress(psutil.NoSuchProcess):
                self._random.choice(actors).kill()
