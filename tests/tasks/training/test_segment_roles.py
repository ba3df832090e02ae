"""Roles found in a dataset: the segment that moves is counted, in every clip that moves, and travels with the model."""

from __future__ import annotations

import pytest

from model.foreground.choose import SegmentRoles
from tasks.base.options import EstimatorName, RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.ingest.recipes import make_recipe
from tasks.registry.model_files import load_model, publish_copy
from tasks.storage.location import location
from tasks.training.loop.roles import find_roles, spread
from tests.tasks.support.moving_square import ColourMethod, square_clip, write_davis
from tests.tasks.support.small_footage import ingest_here
from tests.tasks.support.tiny_models import saved_model


def test_numbers_are_spread_evenly() -> None:
    assert spread(0, 4) == []
    assert spread(3, 6) == [0, 1, 2]
    assert spread(11, 3) == [0, 5, 10]


@pytest.mark.slow
@pytest.mark.parametrize("estimator", ["dis", "none"])
def test_the_segment_that_moves_is_the_foreground_of_every_clip(tmp_path, estimator: EstimatorName) -> None:
    root = write_davis(
        tmp_path / "davis", {name: square_clip(8, seed=seed) for seed, name in enumerate(("dog", "libby"))}
    )
    dataset = str(tmp_path / "dataset")
    ingest_here(root, dataset, make_recipe(RecipeRequest(estimator=estimator)))
    roles = find_roles(ColourMethod(), [open_dataset(dataset).pin])
    assert roles.num_clips == 2
    assert roles.num_foreground[1] == 2  # the square is segment 1, as evaluation of these clips finds too
    assert sum(roles.num_foreground) == 2


def test_roles_travel_with_the_model(tmp_path) -> None:
    source = location(saved_model(tmp_path / "checkpoint"))
    target = location(tmp_path / "model")
    assert load_model(source).roles is None  # a checkpoint, or a model of an earlier release
    num_segments = load_model(source).method.num_segments
    roles = SegmentRoles(num_clips=5, num_foreground=(4, *[0] * (num_segments - 1)))
    publish_copy(source, target, roles)
    assert load_model(target).roles == roles
