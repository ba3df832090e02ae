"""Repairs the legacy models of releases up to 0.2.0, whose requirements list ``gwm``.

On PyPI that is an unrelated package, which ``mlflow models serve`` would install. Weights and versions do not change.
"""

from __future__ import annotations

import hashlib
import logging
import re
import tempfile
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from tasks.base.errors import GwmError, StorageError
from tasks.base.settings import Settings
from tasks.registry.runs import mlflow_errors, open_run
from tasks.storage.location import location

logger = logging.getLogger(__name__)


def repair_store_once(settings: Settings, models: Callable[[], Iterable[tuple[str, str]]]) -> None:
    """Repair ``models``, each a run and an artifact URI, unless the home folder records that this store is safe."""
    record = settings.home_path / "checked_stores" / hashlib.sha256(settings.tracking_uri.encode()).hexdigest()[:16]
    if not record.exists() and all([make_safe(run_id, uri, settings) for run_id, uri in models()]):  # noqa: C419
        with suppress(StorageError):  # the next call checks again
            location(record).write_bytes(b"")


def make_safe(run_id: str, uri: str, settings: Settings) -> bool:
    """Log the model at ``uri`` again if it requires ``gwm``. Returns whether it is safe now, and warns if not."""
    if not requires_pypi_gwm(uri, settings):
        return True
    import mlflow.artifacts  # local: see runs.py

    from tasks.registry.pyfunc import log_model  # imports torch

    cause = "it is not stored in its run"
    try:
        with mlflow_errors(f"fetch {uri}"), tempfile.TemporaryDirectory(prefix="gwm-model-") as folder:
            mlflow.artifacts.download_artifacts(uri, dst_path=folder, tracking_uri=settings.tracking_uri)
            description = next(Path(folder).rglob("model.json"), Path(folder, "model.json"))
            log_model(open_run(settings, run_id), location(description.parent))
    except GwmError as error:
        cause = str(error)
    if not requires_pypi_gwm(uri, settings):
        logger.info("repaired the requirements of %s, which an earlier release had logged", uri)
        return True
    logger.warning("do not serve %s: it would install an unrelated package gwm, and its repair failed: %s", uri, cause)
    return False


def requires_pypi_gwm(uri: str, settings: Settings) -> bool:
    """Return whether a logged model lists ``gwm`` in its requirements."""
    import mlflow.artifacts  # local: see runs.py

    with suppress(StorageError), mlflow_errors(f"read {uri}"), tempfile.TemporaryDirectory() as folder:
        file = mlflow.artifacts.download_artifacts(
            f"{uri}/requirements.txt", dst_path=folder, tracking_uri=settings.tracking_uri
        )
        return lists_gwm(Path(file))
    return False


def lists_gwm(requirements: Path) -> bool:
    """Return whether a file of requirements names ``gwm``."""
    return re.search(rb"^gwm(==|$)", requirements.read_bytes(), re.MULTILINE) is not None
