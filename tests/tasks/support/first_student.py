"""The student that release b47bc6c trained."""

from __future__ import annotations

import json
import tarfile
from functools import cache

from model.methods.first_student import FirstStudent
from tasks.experiment.upgrade import upgraded
from tasks.registry.model_files import ModelFiles, load_model
from tasks.storage.location import location
from tests.releases import RELEASES

_FOLDER = "./home/mlflow_artifacts/6d9b8dd2dd89413b844757e95bba7cd6/artifacts/model/data/package"


@cache
def _files() -> ModelFiles:
    with tarfile.open(RELEASES / "b47bc6c.tar.xz") as packed:
        description, weights = (packed.extractfile(f"{_FOLDER}/model.{end}").read() for end in ("json", "safetensors"))
    description = json.loads(description)
    description["experiment"] = upgraded(description["experiment"])
    return ModelFiles(folder=location(RELEASES), description=description, weights=weights)


def first_student(max_pixels: int = 100 * 178) -> FirstStudent:
    """Return a new copy of it that works at this resolution."""
    student = load_model(_files()).method
    student.max_pixels = max_pixels
    return student
