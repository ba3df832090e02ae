"""Runtime support for flows and commands: settings, environment, progress, retries, the dataset lock, and servers.

Importing it loads neither Prefect nor rich, so that a command can set their environment first.
"""

from pipelines.runtime._environment import (
    EXPERIMENTS,
    PROJECT_ROOT,
    environment_defaults,
    load_settings,
    prepare_environment,
    project_version,
    show_warnings,
)
from pipelines.runtime._lock import only_writer
from pipelines.runtime._preset import fitting_preset
from pipelines.runtime._progress import ConsoleProgress, Progress, log_step, publish_facts, publish_table
from pipelines.runtime._retries import NOT_FOR_BAD_INPUT, retried
from pipelines.runtime._unseen import read_unseen

__all__ = [
    "EXPERIMENTS",
    "NOT_FOR_BAD_INPUT",
    "PROJECT_ROOT",
    "ConsoleProgress",
    "Progress",
    "environment_defaults",
    "fitting_preset",
    "load_settings",
    "log_step",
    "only_writer",
    "prepare_environment",
    "project_version",
    "publish_facts",
    "publish_table",
    "read_unseen",
    "retried",
    "show_warnings",
]
