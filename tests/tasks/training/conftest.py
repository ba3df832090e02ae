"""What the tests of a module train on, and where."""

from __future__ import annotations

import pytest

from tasks.base.settings import Settings
from tests.tasks.support.training_data import local_settings, write_dataset


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> str:
    return write_dataset(tmp_path_factory.mktemp("dataset"))


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Settings:
    return local_settings(tmp_path_factory.mktemp("home"))
