"""What earlier releases wrote, as a user finds it who has upgraded (``resources/make_release.py`` made it)."""

from __future__ import annotations

import io
import lzma
import sqlite3
import tarfile
from functools import cache
from pathlib import Path

RELEASES = Path(__file__).parent / "resources" / "releases"
NAMES = sorted(path.name.removesuffix(".tar.xz") for path in RELEASES.glob("*.tar.xz"))
"""Commits of the releases."""


@cache
def _archive(name: str) -> bytes:
    return lzma.decompress((RELEASES / f"{name}.tar.xz").read_bytes())


def unpack(name: str, place: Path) -> Path:
    """Unpack the sample of a release into an empty folder, as if it had been written there."""
    with tarfile.open(fileobj=io.BytesIO(_archive(name))) as packed:
        packed.extractall(place, filter="data")
    then = (place / "place.txt").read_bytes()
    for file in place.rglob("*"):
        if file.name.endswith((".json", ".jsonl", ".sql", "MLmodel")) and then in (content := file.read_bytes()):
            file.write_bytes(content.replace(then, str(place).encode()))
    with sqlite3.connect(place / "home" / "mlflow.db") as database:
        database.execute("PRAGMA synchronous = OFF")
        database.executescript((place / "home" / "mlflow.sql").read_text())
    database.close()
    return place
