"""Updates the embedded MLflow store after ``GWM_HOME`` was moved, copied or restored from a backup.

MLflow stores the absolute location of every artifact, and has no API to change one, so this module runs SQL.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

from tasks.base.errors import StorageError
from tasks.base.settings import Settings

_FOLDER = "mlflow_artifacts"
_LOCATIONS = (
    ("experiments", "artifact_location"),
    ("runs", "artifact_uri"),
    ("model_versions", "source"),
    ("model_versions", "storage_location"),
)


def follow_moved_home(settings: Settings) -> None:
    """Point the store at the artifacts in this home, in one transaction. Does nothing if it points there already."""
    if settings.mlflow_tracking_uri:
        return
    file = settings.home_path / "mlflow.db"
    artifacts = settings.home_path / _FOLDER
    if not (file.exists() and artifacts.exists()):
        return
    try:
        with closing(sqlite3.connect(file, timeout=60)) as database, database:
            for old in _former_roots(database, artifacts):
                for table, column in _LOCATIONS:
                    database.execute(
                        f"UPDATE {table} SET {column} = :new || substr({column}, length(:old) + 1) "
                        f"WHERE instr({column} || '/', :old || '/') = 1",
                        {"old": old, "new": artifacts.as_uri()},
                    )
    except sqlite3.Error as error:
        raise StorageError(
            f"can not update the locations of the models in {file} ({error}): expected a writable MLflow database; "
            "check its permissions, or restore it from a backup"
        ) from error


def _former_roots(database: sqlite3.Connection, artifacts: Path) -> set[str]:
    """Return the other artifact folders whose runs are now in ``artifacts``."""
    if not database.execute("SELECT 1 FROM sqlite_master WHERE name = 'model_versions'").fetchall():
        return set()  # MLflow is still creating its tables
    runs = database.execute(
        "SELECT artifact_location, run_uuid FROM experiments JOIN runs USING (experiment_id) "
        "WHERE artifact_location LIKE ? AND artifact_location != ?",
        [f"file:%/{_FOLDER}", artifacts.as_uri()],
    )
    return {root for root, run in runs if (artifacts / run).is_dir()}
