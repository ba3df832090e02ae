"""Sets the environment variables of libraries before any thread starts.

``setenv`` may move the C environment while another thread is in ``getenv``, which ends in a segmentation fault. Several
libraries set variables when they are imported, and that often happens in a thread that loads a network.
"""

from __future__ import annotations

import getpass
import os
import re
import tempfile
from contextlib import suppress
from pathlib import Path

from tasks.base.settings import prepare_process

_INDUCTOR = "TORCHINDUCTOR_CACHE_DIR"
_DEFAULTS = {
    "KMP_DUPLICATE_LIB_OK": "True",  # scikit-learn and threadpoolctl
    "KMP_INIT_AT_FORK": "FALSE",  # scikit-learn
    "MLFLOW_DISABLE_TELEMETRY": "true",  # otherwise its import sets a session id
    "MLFLOW_ENABLE_ARTIFACTS_PROGRESS_BAR": "false",  # its bars would break ours
    "RAY_CLIENT_MODE": "0",
}


class _Environment(os._Environ[str]):
    """``os.environ`` without a ``setenv`` for an unchanged value, which torch assigns whenever it reads it."""

    def __setitem__(self, key: str, value: str) -> None:
        if value is None or self.get(key) != value:
            super().__setitem__(key, value)


def settle_environment() -> None:
    """Give the variables that libraries would set later their final values. Call it before starting a thread."""
    if type(os.environ) is os._Environ:
        os.environ.__class__ = _Environment
    for name, value in _DEFAULTS.items():
        os.environ.setdefault(name, value)
    os.environ[_INDUCTOR] = os.path.abspath(os.environ.get(_INDUCTOR, _inductor_folder()))  # noqa: PTH100 - as torch does
    prepare_process()
    import cv2  # noqa: F401 - its loader extends LD_LIBRARY_PATH


def _inductor_folder() -> str:
    """Return torch's default for TORCHINDUCTOR_CACHE_DIR; importing its ``default_cache_dir`` would take seconds."""
    user = f"uid_{os.getuid()}"
    with suppress(KeyError, OSError):  # a container's user may have no name
        user = getpass.getuser()
    return str(Path(tempfile.gettempdir(), "torchinductor_" + re.sub(r'[\\/:*?"<>|]', "_", user)))
