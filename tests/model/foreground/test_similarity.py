"""What looks like a mask, on pictures of three flat regions whose features are known."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor

from model.foreground.similarity import cut_out, dilated_match, normalised_cut

HEIGHT, WIDTH = 20, 30


def region(rows: slice, columns: slice) -> Tensor:
    mask = torch.zeros(HEIGHT, WIDTH)
    mask[rows, columns] = 1
    return mask


THING = region(slice(5, 14), slice(8, 20))
HALF = region(slice(5, 14), slice(8, 16))


def features_of(thing: Tensor) -> Tensor:
    return torch.stack([thing, 1 - thing, 0.1 * torch.ones_like(thing)])[None]


def test_the_normalised_cut_is_its_formula() -> None:
    """Twelve directions on an arc; the number follows from the formula in float64."""
    places = torch.arange(12.0)
    directions = torch.stack([(0.5 * places).cos(), (0.5 * places).sin(), torch.full((12,), 0.3)], 1)
    directions = torch.nn.functional.normalize(directions, dim=1)
    alike = torch.where(directions @ directions.T > 0.2, 1.0, 1e-5)
    masks = torch.where(places < 5, 0.9, 0.1)
    assert normalised_cut(masks[None], alike[None]).item() == pytest.approx(0.62715827, rel=1e-5)


def test_a_mask_finds_the_rest_of_what_it_covers() -> None:
    (found,) = dilated_match(HALF[None], features_of(THING))
    assert torch.equal(found, region(slice(4, 15), slice(7, 21)))  # and one place around it


def test_what_spans_the_image_is_no_constraint() -> None:
    wide = region(slice(5, 14), slice(1, 29))
    assert bool((dilated_match(HALF[None], features_of(wide)) == 1).all())
    assert dilated_match(torch.zeros(1, HEIGHT, WIDTH), features_of(THING)).max() == 0  # nothing looks like nothing


def test_a_cut_moves_a_mask_to_the_edges_of_what_looks_alike() -> None:
    beside = region(slice(5, 14), slice(12, 24))
    (cut,) = cut_out(0.6 * beside[None] + 0.2, features_of(THING)) > 0.5
    assert torch.equal(cut, THING.bool())
    assert cut_out(torch.zeros(1, HEIGHT, WIDTH), torch.zeros(1, 3, HEIGHT, WIDTH)).isfinite().all()
