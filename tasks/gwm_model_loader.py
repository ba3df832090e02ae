"""The MLflow loader module that is copied into every logged model; it imports only the standard library.

An installed gwm loads the model. Otherwise the source archive beside this file does. The source is archived because
MLflow prepends this folder to ``sys.path``, where ``model`` and ``tasks`` would shadow an installed gwm.
"""

from __future__ import annotations

import atexit
import importlib
import importlib.util
import shutil
import sys
import tempfile
from pathlib import Path

SOURCE_ARCHIVE = "gwm_source.zip"


def _load_pyfunc(path: str) -> object:
    """Load the model in ``path``; MLflow calls this function by name."""
    spec = importlib.util.find_spec("tasks")
    if not (spec and spec.origin and Path(spec.origin).with_name("served_model.py").exists()):
        if taken := [name for name in ("model", "tasks") if name in sys.modules]:
            raise ImportError(
                f"this process has imported another module named {taken[0]!r}, and the model's code needs that name: "
                "rename the module, or run the model in its own process with `mlflow models serve`"
            )
        folder = tempfile.mkdtemp(prefix="gwm-source-")
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        shutil.unpack_archive(Path(__file__).with_name(SOURCE_ARCHIVE), folder)
        sys.path.insert(0, folder)
    return importlib.import_module("tasks.served_model")._load_pyfunc(path)
