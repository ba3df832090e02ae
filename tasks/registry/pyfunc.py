"""Package a model as an MLflow pyfunc folder that can be served without this project installed.

::

    MLmodel, requirements.txt, input_example.json    third-party requirements, an example request
    data/package/                                    model.json and model.safetensors
    code/                                            gwm_model_loader.py and an archive of our source

The requirements never name ``gwm``: on PyPI that is an unrelated project, and MLflow installs them by default.
"""

from __future__ import annotations

import io
import tempfile
import warnings
import zipfile
from functools import cache
from importlib import metadata
from pathlib import Path

import numpy as np

from tasks.registry.model_files import copy_model, read_experiment
from tasks.registry.runs import ARTIFACT_NAME, TrackedRun, mlflow_errors
from tasks.storage.location import Location
from tasks.weights.bundled import CLICK_NETWORK, MOTION_MODEL

REQUIREMENTS = (
    *("torch", "torchvision", "timm", "numpy", "jaxtyping", "opencv-python-headless", "numba", "scikit-learn", "scipy"),
    *("pyarrow", "deltalake", "fsspec", "av", "pillow", "pydantic", "pydantic-settings", "pyyaml", "jinja2"),
    *("safetensors", "huggingface-hub", "imagehash", "pillow-heif", "pycocotools", "zlib-ng", "psutil", "mlflow"),
    *("filelock", "tenacity", "humanize"),
)
"""What the archived source imports to serve a model: the project's dependencies except orchestration, S3 and CLI."""

_LOADER = Path(__file__).parents[1] / "gwm_model_loader.py"  # copied, never imported: it leads to tasks.prediction
_SOURCE_ARCHIVE = "gwm_source.zip"  # the name that the loader expects


def log_model(run: TrackedRun, package: Location) -> str:
    """Log the model in folder ``package`` to a run, replacing an earlier copy; return ``runs:/<id>/model``."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", message=".*Any type hint is inferred as AnyType", category=UserWarning)
        import mlflow.pyfunc  # local: see runs.py

    needs_motion = read_experiment(package).method.predictor in ("objectness", "cue", "objects")
    example = np.zeros((1, 16, 24, 3), np.uint8)
    example[:, 4:12, 8:16] = 255
    with tempfile.TemporaryDirectory(prefix="gwm-model-") as name:
        folder = Path(name)
        copy_model(package, folder / "package")
        (folder / _SOURCE_ARCHIVE).write_bytes(_source_archive(with_motion_network=needs_motion))
        with mlflow_errors("package the model"):
            mlflow.pyfunc.save_model(
                str(folder / "pyfunc"),
                loader_module=_LOADER.stem,
                data_path=str(folder / "package"),
                code_paths=[str(_LOADER), str(folder / _SOURCE_ARCHIVE)],
                pip_requirements=[_pinned(requirement) for requirement in REQUIREMENTS],
                signature=False,  # none fits both pixels and files, so the model checks its requests
                input_example=example,
            )
        run.log_folder(folder / "pyfunc", ARTIFACT_NAME)
    return f"runs:/{run.run_id}/{run.prefix}{ARTIFACT_NAME}"


def _pinned(name: str) -> str:
    """Pin a requirement to the installed version, without a local label such as ``+cpu``, which PyPI lacks."""
    try:
        return f"{name}=={metadata.version(name).partition('+')[0]}"
    except metadata.PackageNotFoundError:  # installed under another name, such as opencv-python
        return name


@cache
def _source_archive(*, with_motion_network: bool) -> bytes:
    root = Path(__file__).resolve().parents[2]
    unused = {CLICK_NETWORK, *([] if with_motion_network else MOTION_MODEL.glob("*.safetensors"))}
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED, strict_timestamps=False) as archive:
        for file in sorted(file for package in ("model", "tasks") for file in (root / package).rglob("*")):
            if "__pycache__" not in file.parts and file.is_file() and not any(map(file.samefile, unused)):
                archive.write(file, file.relative_to(root))
    return content.getvalue()
