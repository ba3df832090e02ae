"""Lets the scheduled masks of a single machine yield to its other work."""

from __future__ import annotations

import os

from pipelines.runtime.environment import load_settings

_NICENESS = 10  # a tenth of a contended CPU; with less, Ray's and the decoder's time limits would expire


def yield_cpus() -> None:
    """Lower the priority of a process that a Prefect worker has started, and of the Ray that it will start.

    On a cluster, the pools yield by themselves.
    """
    if os.environ.get("PREFECT__FLOW_RUN_ID") and not load_settings().ray_address:
        os.nice(max(0, _NICENESS - os.nice(0)))
