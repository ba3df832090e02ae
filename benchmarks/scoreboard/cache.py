"""Keys of the scoreboard's cache: digests of the code, weights and footage that decide a result."""

from __future__ import annotations

import ast
import hashlib
from collections.abc import Iterable
from importlib.metadata import version
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

PREDICTOR = (
    "gwm/__init__.py",
    "model",
    "tasks/decoding",
    "tasks/experiment/config.py",
    "tasks/footage",
    "tasks/base/options.py",
    "tasks/prediction",
    "tasks/segmentation",
    "tasks/registry/model_files.py",
    "tasks/weights",
)
"""The code and the bundled weights between a file and its masks."""
UNRELATED = ("model/metrics", "tasks/synthetic", "tasks/segmentation/dataset.py")
_LIBRARIES = ("torch", "torchvision", "timm", "numpy", "numba", "scipy", "opencv-python-headless", "av")
_SUFFIXES = (".py", ".safetensors", ".json")


def digest(parts: Iterable[bytes | str]) -> str:
    hashed = hashlib.sha256()
    for part in parts:
        hashed.update(hashlib.sha256(part.encode() if isinstance(part, str) else part).digest())
    return hashed.hexdigest()[:12]


def code_digest(places: Iterable[str], *, without: Iterable[str] = (), root: Path = ROOT) -> str:
    """Return a digest of the code and weights in files and folders, and of the numerical libraries' versions.

    Comments, docstrings and formatting do not count. Raises FileNotFoundError for a place that no longer exists, so
    that renamed code cannot drop out of the digest.
    """
    files = set[Path]()
    excluded = [root / place for place in without]
    for place in places:
        path = (root / place).resolve(strict=True)
        files |= {file for file in (path, *path.rglob("*")) if file.suffix in _SUFFIXES}
    kept = sorted(file for file in files if not any(map(file.is_relative_to, excluded)))
    contents = (_syntax(file.read_text()) if file.suffix == ".py" else file.read_bytes() for file in kept)
    return digest([*contents, *map(version, _LIBRARIES)])


def _syntax(source: str) -> str:
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(body := getattr(node, "body", None), list):
            node.body = [s for s in body if not (isinstance(s, ast.Expr) and isinstance(s.value, ast.Constant))]
    return ast.dump(tree)
