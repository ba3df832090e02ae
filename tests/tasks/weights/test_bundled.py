"""The bundled checkpoints, and the legacy paths under which scripts and stored results name them."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tasks.base.errors import ModelNotFoundError
from tasks.base.settings import Settings
from tasks.registry.model_files import load_model
from tasks.registry.registry import resolve_model
from tasks.weights.bundled import MOTION_MODEL, THINGS_MODEL


@pytest.mark.parametrize("bundled", [MOTION_MODEL, THINGS_MODEL], ids=lambda path: path.name)
@pytest.mark.parametrize("form", ["{}", "./{}/", "/opt/venv/site-packages/{}", "file:///opt/checkout/{}"])
def test_a_legacy_path_resolves_to_the_bundled_model(bundled: Path, form: str) -> None:
    assert resolve_model(form.format(f"tasks/tracking/{bundled.name}"), Settings()) == bundled


def test_a_legacy_path_loads_the_weights_that_stored_results_record() -> None:
    assert load_model("tasks/tracking/motion_model").weights_sha256.startswith("4e79db80347f31ff")


def test_other_paths_are_not_redirected(tmp_path: Path) -> None:
    own = shutil.copytree(THINGS_MODEL, tmp_path / "tasks/tracking/motion_model")
    assert resolve_model(str(own), Settings()) == own
    with pytest.raises(ModelNotFoundError):
        load_model(str(tmp_path / "motion_model"))
