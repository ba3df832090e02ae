"""Motion saliency and the label-free choice of the foreground, on scenes whose answer is known."""

from __future__ import annotations

import math

import pytest
import torch
from torch import Tensor

from model.errors import InputError
from model.foreground.choose import SegmentRoles, choose_grouping, colour_contrast, count_roles, group_mask
from model.foreground.evidence import ClipEvidence, SegmentStatistics, all_groupings, centre_weights, moving_segments
from model.foreground.saliency import global_motion, motion_saliency

HEIGHT, WIDTH = 36, 64


def quadratic_camera() -> Tensor:
    """A camera whose motion is quadratic in the pixel's position, up to 4 px."""
    y, x = torch.meshgrid(torch.linspace(-1, 1, HEIGHT), torch.linspace(-1, 1, WIDTH), indexing="ij")
    return torch.stack([2 + x - 0.5 * x * y, -1 + 0.7 * y + 0.4 * x * x])


def object_mask() -> Tensor:
    mask = torch.zeros(HEIGHT, WIDTH, dtype=torch.bool)
    mask[10:26, 20:44] = True
    return mask


def scene(num_frames: int = 3) -> tuple[Tensor, Tensor]:
    """Object split over segments 1 and 2, background over 0 and 3; object moves 3 px against the camera."""
    labels = torch.zeros(HEIGHT, WIDTH, dtype=torch.long)
    labels[:, WIDTH // 2 :] = 3
    labels[object_mask()] = 1
    labels[18:26, 20:44] = 2
    probabilities = torch.nn.functional.one_hot(labels, 4).permute(2, 0, 1).float() * 0.9 + 0.025
    flow = quadratic_camera()
    flow[0][object_mask()] += 3
    return probabilities.expand(num_frames, -1, -1, -1), flow.expand(num_frames, -1, -1, -1)


def test_global_motion_ignores_the_object() -> None:
    _, flow = scene(1)
    torch.testing.assert_close(global_motion(flow)[0], quadratic_camera(), rtol=0, atol=0.02)


def test_saliency_is_one_on_the_object_and_zero_around_it() -> None:
    _, flow = scene(1)
    saliency = motion_saliency(flow)[0]
    assert saliency[object_mask()].min() > 0.95
    assert saliency[~object_mask()].max() < 0.05


def test_still_flow_is_finite() -> None:
    assert torch.isfinite(motion_saliency(torch.zeros(1, 2, HEIGHT, WIDTH))).all()


def test_motion_rule_joins_the_segments_of_the_object() -> None:
    probabilities, flow = scene()
    evidence = ClipEvidence(4)
    for frame in range(3):  # streaming: one frame at a time
        evidence.update(probabilities[frame : frame + 1], motion_saliency(flow[frame : frame + 1]))
    grouping = choose_grouping(evidence, "motion")
    assert grouping.segments == (1, 2)
    assert ((group_mask(probabilities, grouping.segments) > 0.5) == object_mask()).all()


def test_order_of_segments_does_not_matter() -> None:
    probabilities, flow = scene()
    evidence = ClipEvidence(4)
    evidence.update(probabilities[:, [2, 0, 1, 3]], motion_saliency(flow))
    assert choose_grouping(evidence, "motion").segments == (0, 2)


def test_border_rule_needs_no_flow() -> None:
    probabilities, _ = scene(1)
    evidence = ClipEvidence(4)
    evidence.update(probabilities, None)
    assert choose_grouping(evidence, "border").segments == (1, 2)
    assert choose_grouping(evidence, "motion").rule == "border"  # nor an image


def test_appearance_rule_needs_an_image_only() -> None:
    probabilities, _ = scene(1)
    picture = torch.where(object_mask(), 200, 60).expand(1, 3, -1, -1).to(torch.uint8)
    evidence = ClipEvidence(4)
    evidence.update(probabilities, None, picture)
    grouping = choose_grouping(evidence, "motion")
    assert (grouping.rule, grouping.segments) == ("appearance", (1, 2))


def test_appearance_keeps_an_object_that_touches_the_border() -> None:
    """The border rule drops whatever touches the border; a subject cut off by the frame does."""
    labels = torch.zeros(HEIGHT, WIDTH, dtype=torch.long)
    labels[8:, 16:48] = 1  # stands on the lower border
    labels[:6, :10] = 2  # something small in a corner
    probabilities = torch.nn.functional.one_hot(labels, 3).permute(2, 0, 1).float()[None]
    picture = torch.where(labels == 1, 220, 40).expand(1, 3, -1, -1).to(torch.uint8)
    evidence = ClipEvidence(3)
    evidence.update(probabilities, None, picture)
    assert choose_grouping(evidence, "appearance").segments == (1,)


def test_colour_contrast_is_one_where_no_colour_is_shared_and_zero_where_all_are() -> None:
    probabilities, _ = scene(1)
    hard = torch.nn.functional.one_hot(probabilities.argmax(1), 4).permute(0, 3, 1, 2).float()
    picture = torch.where(object_mask(), 200, 60).expand(1, 3, -1, -1).to(torch.uint8)
    apart = ClipEvidence(4)
    alike = ClipEvidence(4)
    apart.update(hard, None, picture)
    alike.update(hard, None, torch.full_like(picture, 90))
    of_object = all_groupings(4).index((1, 2))
    assert colour_contrast(apart)[of_object] == 1
    torch.testing.assert_close(colour_contrast(alike), torch.zeros(14, dtype=torch.float64))


def test_centre_weights_are_a_gaussian_of_a_quarter_of_each_side() -> None:
    weights = centre_weights(81, 161)
    assert weights[40, 80] == weights.max()
    torch.testing.assert_close(weights[40, 80] * torch.exp(torch.tensor(-0.5)), weights[40, 80 + 40], rtol=0.02, atol=0)
    torch.testing.assert_close(weights, weights.flip(0, 1))


def test_a_grouping_without_a_pixel_is_never_the_foreground() -> None:
    probabilities = torch.zeros(1, 3, 8, 8)
    probabilities[:, 1, :, :4] = 1
    probabilities[:, 2, :, 4:] = 1
    evidence = ClipEvidence(3)
    evidence.update(probabilities, None)
    assert choose_grouping(evidence, "border").segments != (0,)


def test_groupings_leave_out_nothing_and_everything() -> None:
    assert len(all_groupings(4)) == 14
    assert () not in all_groupings(3)


def test_unusable_evidence_is_an_error() -> None:
    with pytest.raises(InputError, match="2 to 8"):
        ClipEvidence(9)
    with pytest.raises(InputError, match="no frames"):
        choose_grouping(ClipEvidence(4))
    evidence = ClipEvidence(4)
    with pytest.raises(InputError, match="got 3 segments"):
        evidence.update(torch.full((1, 3, 8, 8), 1 / 3), None)


# Roles of segments.


def stripes(saliency: torch.Tensor | None = None) -> ClipEvidence:
    """Three upright stripes: 0 left, 1 in the middle, 2 right."""
    probabilities = torch.zeros(2, 3, 12, 18)
    for segment in range(3):
        probabilities[:, segment, :, 6 * segment : 6 * segment + 6] = 1
    images = torch.zeros(2, 3, 12, 18, dtype=torch.uint8)
    images[:, 0, :, :6] = 200  # the left stripe has a colour of its own, as the right one has
    images[:, 1, :, 12:] = 200
    evidence = ClipEvidence(3)
    evidence.update(probabilities, saliency, images)
    return evidence


def test_the_prior_is_laplaces_rule_of_succession() -> None:
    roles = count_roles(3, [(0,), (0, 2), (0,)])
    assert roles == SegmentRoles(num_clips=3, num_foreground=(3, 0, 1))
    by_group = dict(zip(all_groupings(3), roles.log_prior().tolist(), strict=True))
    assert by_group[(0,)] == pytest.approx(math.log(4 / 5 * (1 - 1 / 5) * (1 - 2 / 5)))
    assert by_group[(0, 2)] == pytest.approx(math.log(4 / 5 * (1 - 1 / 5) * 2 / 5))


def test_roles_of_no_clip_prefer_nothing() -> None:
    nothing = count_roles(3, [])
    assert nothing.log_prior().unique().numel() == 1
    for rule in ("motion", "appearance", "border"):
        saliency = torch.rand(2, 12, 18)
        assert (
            choose_grouping(stripes(saliency), rule, nothing).segments
            == choose_grouping(stripes(saliency), rule).segments
        )


def test_roles_decide_where_nothing_moves() -> None:
    assert choose_grouping(stripes(), "appearance").segments == (1,)  # the centre, off the border
    right = SegmentRoles(num_clips=30, num_foreground=(0, 0, 30))
    assert choose_grouping(stripes(), "appearance", right).segments == (2,)
    assert choose_grouping(stripes(), "motion", right).segments == (2,)  # nothing moves: the same rule
    assert choose_grouping(stripes(), "border", right).segments == (1,)  # GWM's own rule, as published


def test_clear_motion_outweighs_roles() -> None:
    saliency = torch.zeros(2, 12, 18)
    saliency[:, :, :6] = 1
    right = SegmentRoles(num_clips=30, num_foreground=(0, 0, 30))
    assert choose_grouping(stripes(saliency), "motion", right).segments == (0,)


def test_stable_roles_outweigh_a_moving_background() -> None:
    saliency = torch.zeros(2, 12, 18)
    # near ground on the left, a slower object on the right
    saliency[:, :, :6] = 1
    saliency[:, :, 12:] = 0.7
    for is_stable, expected in ((False, (0, 2)), (True, (2,))):
        roles = SegmentRoles(num_clips=30, num_foreground=(0, 0, 30), is_stable=is_stable)
        assert choose_grouping(stripes(saliency), "motion", roles).segments == expected


def test_the_parts_of_an_object_move_but_not_its_surroundings() -> None:
    labels = torch.zeros(1, 40, 40, dtype=torch.long)
    # body, legs and spray
    labels[:, 10:20, 10:30] = 1
    labels[:, 20:30, 10:30] = 2
    labels[:, 30:36, 10:30] = 3
    masks = torch.eye(5)[labels].movedim(-1, 1)

    def chosen(saliency):
        statistics = SegmentStatistics(5)
        statistics.update(masks, None if saliency is None else torch.tensor(saliency)[labels])
        return moving_segments(statistics.means())

    assert chosen([0.1, 0.7, 0.6, 0.45]) == (1, 2)
    assert chosen([0.3, 0.3, 0.3, 0.3]) == chosen([0.0, 0.0, 0.0, 0.0]) == chosen(None) == ()


def test_roles_of_another_model_are_an_error() -> None:
    with pytest.raises(InputError, match="roles of 2 segments for a clip of 3"):
        choose_grouping(stripes(), "motion", SegmentRoles(num_clips=1, num_foreground=(1, 0)))
    with pytest.raises(InputError, match="between 0 and the number of clips"):
        SegmentRoles(num_clips=1, num_foreground=(2, 0))
