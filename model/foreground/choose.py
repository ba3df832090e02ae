"""Chooses which segments of a clip are the foreground, once per clip and without labels.

A network's segment indices are consistent across frames, so the choice uses sums over the clip (``evidence.py``).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, get_args

import torch
from jaxtyping import Float, Num
from torch import Tensor

from model.errors import InputError
from model.foreground.evidence import BORDER_PX, ClipEvidence, all_groupings, membership
from model.foreground.merging import MergingName, merge_by
from model.types import Segmentation

ForegroundRule = Literal["motion", "appearance", "border", "fixed"]
"""``fixed`` takes the model's object segment in every clip, as AMD and IMAS do."""

BORDER_PENALTY = 0.5  # weights of the motion rule; not tuned on the bundled models
CONTRAST_REWARD = 0.5
APPEARANCE_REWARD = 0.5  # results are insensitive to it between 0.5 and 1.5

# Weights of the prior from ``SegmentRoles``, chosen by leave-one-out validation on ten DAVIS sequences.
ROLES_IN_CLIPS = 0.05  # too small to override clear motion
ROLES_IN_IMAGES = 0.125
STABLE_ROLES = 0.2  # replaces both if the roles are stable; overrides motion that is parallax


@dataclass(frozen=True, kw_only=True)
class Grouping:
    """Which segments make up the foreground, and how that was decided.

    segments: indices of the foreground's segments, ascending.
    rule: name of the rule.
    score: what the rule maximised; comparable within one clip only.
    """

    segments: tuple[int, ...]
    rule: str
    score: float


@dataclass(frozen=True, kw_only=True)
class SegmentRoles:
    """How often each segment of a model was chosen as foreground by motion, without labels.

    A network tends to put the object into the same one or two segments in all footage, so these counts are a prior for
    still images and for clips with little motion.

    Attributes:
        num_clips: Number of clips counted.
        num_foreground: For each segment, the number of clips in which it was foreground.
        object_segment: The single segment that holds the object, if one was identified.
        evidence: The per-segment statistics that identified it, by name.
        rule: A tuned rule that replaces ``motion`` for this model.
        merging: Tuned features by which segments are merged into two groups before one group is chosen.
        is_stable: Whether a segment holds the same kind of content in all footage, so that the prior weighs more.
    """

    num_clips: int
    num_foreground: tuple[int, ...]
    object_segment: int | None = None
    evidence: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    rule: ForegroundRule | None = None
    merging: MergingName | None = None
    is_stable: bool = False

    def __post_init__(self) -> None:
        if any(not 0 <= count <= self.num_clips for count in self.num_foreground):
            raise InputError(
                f"SegmentRoles(num_clips={self.num_clips}, num_foreground={self.num_foreground}): expected counts "
                "between 0 and the number of clips"
            )

    @property
    def num_segments(self) -> int:
        """K of the model."""
        return len(self.num_foreground)

    def log_prior(self) -> Float[Tensor, " g"]:
        """Return the log-probability of each grouping, the segments taken as independent.

        A segment's probability is (count + 1) / (clips + 2), Laplace's rule of succession: never 0, and 1/2 without
        any clip.
        """
        counts = torch.tensor(self.num_foreground, dtype=torch.float64)
        inside = (counts + 1) / (self.num_clips + 2)
        table = membership(self.num_segments).double()
        return table @ inside.log() + (1 - table) @ (1 - inside).log()


def count_roles(num_segments: int, foregrounds: Iterable[tuple[int, ...]]) -> SegmentRoles:
    """Count how often each segment is in the foregrounds of clips."""
    chosen = list(foregrounds)
    counts = tuple(sum(segment in group for group in chosen) for segment in range(num_segments))
    return SegmentRoles(num_clips=len(chosen), num_foreground=counts)


def group_mask(probabilities: Float[Tensor, "*t k h w"], segments: tuple[int, ...]) -> Float[Tensor, "*t h w"]:
    """Return the probability of belonging to any of ``segments``."""
    return probabilities[..., list(segments), :, :].sum(-3)


def count_merged(
    evidence: ClipEvidence,
    roles: SegmentRoles | None,
    images: Num[Tensor, "t 3 H W"],
    segmentation: Segmentation,
    flow: Float[Tensor, "t 2 Hf Wf"] | None = None,
) -> None:
    """Add the frames' merged groups to the evidence, if ``roles`` names features to merge by."""
    if roles is not None and roles.merging is not None:
        second = merge_by(roles.merging, images, segmentation, flow)
        if second is not None:
            evidence.count_merged(second)


def choose_grouping(
    evidence: ClipEvidence, rule: ForegroundRule = "motion", roles: SegmentRoles | None = None
) -> Grouping:
    """Choose the foreground of a clip.

    ``roles`` adds a prior to every rule except ``border``, which is GWM's own, and may replace ``motion`` by a tuned
    rule. Rules fall back when their input is missing: ``fixed`` to ``motion`` without an object segment, ``motion`` to
    ``appearance`` without motion, and that to ``border`` without images. If segments were merged, only the two groups
    of the most frequent merge are candidates; ``fixed`` takes the one that contains the object segment.
    """
    if rule not in get_args(ForegroundRule):
        raise InputError(f"rule={rule!r}: expected one of {', '.join(get_args(ForegroundRule))}")
    if evidence.num_frames == 0:
        raise InputError("no frames in the clip: update the evidence at least once before choosing")
    if rule == "motion" and roles is not None and roles.rule is not None:
        rule = roles.rule
    groupings = all_groupings(evidence.num_segments)
    usual = evidence.merged == evidence.merged.max()
    if rule == "fixed":
        if roles is not None and roles.object_segment is not None:
            holding = (group for group, is_usual in zip(groupings, usual, strict=True) if is_usual)
            segments = next(group for group in holding if roles.object_segment in group)
            return Grouping(segments=segments, rule=rule, score=1.0)
        rule = "motion"
    if rule == "motion" and not evidence.has_motion:
        rule = "appearance"
    if rule == "appearance" and not evidence.has_colours:
        rule = "border"
    scores = _RULES[rule](evidence)
    if roles is not None and rule in _ROLE_WEIGHTS:
        scores = scores + (STABLE_ROLES if roles.is_stable else _ROLE_WEIGHTS[rule]) * _prior_of(roles, evidence)
    scores = scores.where(usual & (evidence.area > 0), -torch.inf)  # a grouping without a pixel is no foreground
    best = int(scores.argmax())
    return Grouping(segments=groupings[best], rule=rule, score=float(scores[best]))


def _prior_of(roles: SegmentRoles, evidence: ClipEvidence) -> Float[Tensor, " g"]:
    if roles.num_segments != evidence.num_segments:
        raise InputError(
            f"roles of {roles.num_segments} segments for a clip of {evidence.num_segments}: expected those of the "
            "model that made the segments"
        )
    return roles.log_prior()


def motion_scores(evidence: ClipEvidence) -> Float[Tensor, " g"]:
    """Score groupings by how well they match the moving object.

    The score is the soft IoU of mask and saliency, minus half the fraction of the image border that the mask covers,
    plus half the difference between the mean saliency inside and outside.
    """
    soft_iou = evidence.overlap / (evidence.area + evidence.salient - evidence.overlap).clamp_min(1)
    contrast = _contrast(evidence, evidence.overlap, evidence.salient)
    return soft_iou - BORDER_PENALTY * border_share(evidence) + CONTRAST_REWARD * contrast


def appearance_scores(evidence: ClipEvidence) -> Float[Tensor, " g"]:
    """Score groupings of still images: the subject lies in the centre, off the border, and has its own colours.

    The border rule, plus half the contrast of nearness to the centre between inside and outside, plus half the contrast
    of the colours.
    """
    centre = _contrast(evidence, evidence.centre, evidence.centre_weight)
    return border_scores(evidence) + APPEARANCE_REWARD * (centre + colour_contrast(evidence))


def border_scores(evidence: ClipEvidence) -> Float[Tensor, " g"]:
    """Score groupings by their area minus twice the border they cover: GWM's rule for still images."""
    return evidence.area / evidence.num_pixels - 2 * border_share(evidence)


def border_share(evidence: ClipEvidence) -> Float[Tensor, " g"]:
    """Return the fraction of the border strip that each grouping covers, over all frames."""
    return evidence.border / evidence.num_border_pixels


def colour_contrast(evidence: ClipEvidence) -> Float[Tensor, " g"]:
    """Return how far the colours inside and outside differ: half the L1 distance of their histograms, 0..1."""
    inside = membership(evidence.num_segments).double() @ evidence.colours
    outside = evidence.colours.sum(0) - inside
    first, second = (part / part.sum(1, keepdim=True).clamp_min(1) for part in (inside, outside))
    return (first - second).abs().sum(1) / 2


def _contrast(evidence: ClipEvidence, inside: Float[Tensor, " g"], total: float) -> Float[Tensor, " g"]:
    """Return the mean of a quantity inside each grouping minus its mean outside."""
    outside_area = (evidence.num_pixels - evidence.area).clamp_min(1)
    return inside / evidence.area.clamp_min(1) - (total - inside) / outside_area


_ROLE_WEIGHTS = {"motion": ROLES_IN_CLIPS, "appearance": ROLES_IN_IMAGES}

_RULES: dict[str, Callable[[ClipEvidence], Tensor]] = {
    "motion": motion_scores,
    "appearance": appearance_scores,
    "border": border_scores,
}


TOUCHING = 0.3  # mean above which a mask counts as touching a side all along (released notebook)


def border_contact(masks: Float[Tensor, "n H W"]) -> Float[Tensor, " n"]:
    """Return how much each soft mask touches the border, 0..4: the sum over sides of its mean on their strips.

    A side that a mask touches with more than 0.3 counts 1, so that corners and sides weigh more than strength.
    """
    sides = (masks[:, :, :BORDER_PX], masks[:, :, -BORDER_PX:], masks[:, :BORDER_PX], masks[:, -BORDER_PX:])
    contact = torch.stack([side.flatten(1).mean(1) for side in sides])  # (4, n)
    return torch.where(contact > TOUCHING, 1.0, contact).sum(0)


def foreground_of_two(masks: Float[Tensor, "2 H W"]) -> int:
    """Return which of two soft masks is the foreground: the one that touches the border less, the second in a tie.

    This is the rule of GWM's released image evaluation, for comparison with its numbers.
    """
    first, second = border_contact(masks).tolist()
    return 0 if first < second else 1
