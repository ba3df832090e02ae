"""Statistics of segments and the alignment of masks with appearance, on pictures whose object is known."""

from __future__ import annotations

import pytest
import torch

from model.foreground.choose import SegmentRoles, choose_grouping
from model.foreground.evidence import ClipEvidence, SegmentStatistics, object_segment
from model.foreground.similarity import semantic_affinity, semantic_alignment


def disc_before_halves() -> torch.Tensor:
    """Segments of a frame [1, 4, h, w]: left half, right half, a disc in the middle, and nothing."""
    rows, columns = torch.meshgrid(torch.linspace(-1, 1, 40), torch.linspace(-1, 1, 60), indexing="ij")
    disc = (rows.square() + columns.square() < 0.2).float()
    left = (columns < 0).float()
    return torch.stack([(1 - disc) * left, (1 - disc) * (1 - left), disc, torch.zeros_like(disc)])[None]


def test_the_object_is_central_compact_and_hard_to_reconstruct() -> None:
    masks = disc_before_halves()
    statistics = SegmentStatistics(4)
    statistics.update(masks, errors=masks[:, 2])
    statistics.update(masks, errors=masks[:, 2])
    means = statistics.means()
    assert means["share"] == pytest.approx(masks.mean((0, 2, 3)).tolist())
    assert means["off centre"][2] == pytest.approx(0, abs=1e-6)
    assert means["off centre"][0] == pytest.approx(means["off centre"][1], rel=1e-3)
    assert means["reconstruction error"][:3] == pytest.approx([0, 0, 1])
    assert means["entropy"][:3] == pytest.approx([0, 0, 0], abs=1e-6)
    assert object_segment(means) == 2  # the empty segment is the most certain and the most compact


def test_a_model_without_any_segment_has_no_object() -> None:
    statistics = SegmentStatistics(2)
    assert object_segment(statistics.means()) is None
    statistics.update(torch.zeros(1, 2, 8, 8))
    assert object_segment(statistics.means()) is None


def test_the_object_segment_can_be_every_clips_foreground() -> None:
    evidence = ClipEvidence(4)
    evidence.update(disc_before_halves(), torch.ones(1, 40, 60))
    known = SegmentRoles(num_clips=0, num_foreground=(0, 0, 0, 0), object_segment=1)
    assert choose_grouping(evidence, "fixed", known).segments == (1,)
    assert choose_grouping(evidence, "fixed").rule == "motion"  # nobody knows of an object segment
    tuned = SegmentRoles(num_clips=0, num_foreground=(0, 0, 0, 0), object_segment=1, rule="fixed")
    assert choose_grouping(evidence, "motion", tuned).rule == "fixed"
    assert choose_grouping(evidence, "border", tuned).rule == "border"


def test_alignment_is_high_where_the_mask_is_one_thing() -> None:
    masks = disc_before_halves()[0].bool()
    red = torch.stack([masks[2].float(), torch.zeros(40, 60), 1 - masks[2].float()])
    half_of_the_disc = masks[2] & (torch.arange(60) < 30)
    shown = torch.stack([masks[2], half_of_the_disc, ~masks[2], masks[3], torch.ones_like(masks[3])])
    affinity = semantic_affinity(red.expand(5, -1, -1, -1))
    whole, half, background, nothing, everything = semantic_alignment(shown, affinity).tolist()
    assert whole > 0.7
    assert half < whole - 0.05
    assert background == pytest.approx(whole - 1, abs=0.01)  # as much one thing, but it owns the border
    assert nothing == everything == -1
