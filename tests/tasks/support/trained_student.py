"""The legacy student that release b47bc6c trained."""

from __future__ import annotations

import json
import tarfile
from functools import cache

from model.methods import LegacyStudent, StudentConfig
from tasks.registry import ModelFiles, load_model
from tasks.storage import location
from tests.releases import RELEASES

_FOLDER = "./home/mlflow_artifacts/6d9b8dd2dd89413b844757e95bba7cd6/artifacts/model/data/package"


@cache
def legacy_files() -> ModelFiles:
    with tarfile.open(RELEASES / "b47bc6c.tar.xz") as packed:
        description, weights = (packed.extractfile(f"{_FOLDER}/model.{end}").read() for end in ("json", "safetensors"))
    return ModelFiles(folder=location(RELEASES), description=json.loads(description), weights=weights)


def legacy_student(max_pixels: int = 100 * 178) -> LegacyStudent:
    """Return a new copy of it that works at this resolution."""
    student = LegacyStudent(StudentConfig(max_pixels=max_pixels))
    student.load_state_dict(load_model(legacy_files()).method.state_dict())
    return student.eval()
