from __future__ import annotations

import pytest

from tasks.base.settings import Settings
from tests.tasks.support.training_data import local_settings


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Settings:
    """Settings of an empty home that the tests of a module share."""
    home = tmp_path_factory.mktemp("home")
    return local_settings(home).model_copy(update={"weights_dir": home / "weights"})  # despite GWM_WEIGHTS_DIR
