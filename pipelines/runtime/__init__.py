"""Runtime support for flows and commands: settings, environment, progress, retries, the dataset lock, and servers.

Importing it loads neither Prefect nor rich, so that a command can set their environment first.
"""

from pipelines.runtime._environment import (
    EXPERIMENTS,
    PROJECT_ROOT,
    environment_defaults,
    load_settings,
    prepare_environment,
    prepare_ray_driver,
    show_warnings,
)
from pipelines.runtime._lock import dataset_lock
from pipelines.runtime._password import password_file, write_client_script
from pipelines.runtime._preset import AUTO, MethodName, default_preset
from pipelines.runtime._progress import ConsoleProgress, Progress, log_step, publish_facts, publish_table
from pipelines.runtime._refusals import tidy_refusals
from pipelines.runtime._retries import read_pending_sources, retried
from pipelines.runtime._secrets import guard_secrets
from pipelines.runtime._temporary_server import guard_temporary_server

# On import, because a Prefect worker or a user's program runs a flow without the command line.
guard_secrets()
guard_temporary_server()

__all__ = [
    "AUTO",
    "EXPERIMENTS",
    "PROJECT_ROOT",
    "ConsoleProgress",
    "MethodName",
    "Progress",
    "dataset_lock",
    "default_preset",
    "environment_defaults",
    "load_settings",
    "log_step",
    "password_file",
    "prepare_environment",
    "prepare_ray_driver",
    "publish_facts",
    "publish_table",
    "read_pending_sources",
    "retried",
    "show_warnings",
    "tidy_refusals",
    "write_client_script",
]
