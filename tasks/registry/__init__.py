"""MLflow runs, registered models and their aliases, and the two-file format in which a model is stored.

``imports`` is imported by name, since it loads timm and torch.
"""

from typing import TYPE_CHECKING

from tasks.lazy import lazy_exports
from tasks.registry._code_version import code_version
from tasks.registry._moved_home import follow_moved_home
from tasks.registry._runs import (
    MetricPoint,
    PendingPoints,
    TrackedRun,
    find_or_create_run,
    find_run,
    find_runs,
    flatten,
    open_run,
)
from tasks.registry._versions import (
    ARTIFACT_NAME,
    CHAMPION,
    PREVIOUS,
    RegisteredModel,
    camera_model_name,
    delete_version,
    find_alias,
    find_version,
    is_no_model,
    list_models,
    set_alias,
    versions_of_run,
    warn_if_unsafe,
)

if TYPE_CHECKING:
    from tasks.registry._bundled import NO_MODEL, REALTIME, is_bundled, realtime_files
    from tasks.registry._digest import describe_networks, values_of
    from tasks.registry._model_files import (
        WEIGHTS_FILE,
        LoadedModel,
        ModelFiles,
        Provenance,
        is_model,
        load_model,
        load_motion_model,
        load_things_model,
        pack_model,
        pack_weights,
        publish_copy,
        read_description,
        read_experiment,
        read_model_files,
        same_architecture,
        save_model,
        unpack_weights,
    )
    from tasks.registry._pyfunc import log_model
    from tasks.registry._registry import (
        absolute_reference,
        register_model,
        register_no_model,
        resolve_model,
    )
    from tasks.weights import MOTION_MODEL, THINGS_MODEL

__all__ = [
    "ARTIFACT_NAME",
    "CHAMPION",
    "MOTION_MODEL",
    "NO_MODEL",
    "PREVIOUS",
    "REALTIME",
    "THINGS_MODEL",
    "WEIGHTS_FILE",
    "LoadedModel",
    "MetricPoint",
    "ModelFiles",
    "PendingPoints",
    "Provenance",
    "RegisteredModel",
    "TrackedRun",
    "absolute_reference",
    "camera_model_name",
    "code_version",
    "delete_version",
    "describe_networks",
    "find_alias",
    "find_or_create_run",
    "find_run",
    "find_runs",
    "find_version",
    "flatten",
    "follow_moved_home",
    "is_bundled",
    "is_model",
    "is_no_model",
    "list_models",
    "load_model",
    "load_motion_model",
    "load_things_model",
    "log_model",
    "open_run",
    "pack_model",
    "pack_weights",
    "publish_copy",
    "read_description",
    "read_experiment",
    "read_model_files",
    "realtime_files",
    "register_model",
    "register_no_model",
    "resolve_model",
    "same_architecture",
    "save_model",
    "set_alias",
    "unpack_weights",
    "values_of",
    "versions_of_run",
    "warn_if_unsafe",
]

if not TYPE_CHECKING:
    __getattr__ = lazy_exports(
        __name__, __all__, "tasks.weights", "._model_files", "._bundled", "._digest", "._pyfunc", "._registry"
    )
