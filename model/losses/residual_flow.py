"""The loss of IMAS and RCF (Lian et al., 2022 and CVPR 2023): flow as one motion per segment plus a bounded residual.

With mask m_c, motion v_c and logits r_c of segment c, centre mu_c, and its affine fit A_c::

    F = sum_c m_c v_c                      constant flow; v_c comes from networks/segment_flow.py
      + sum_c m_c A_c (u - mu_c)           affine flow, only on SegTrackv2 and FBMS59
      + sum_c m_c 10 px tanh(r_c / 10)     residual flow; r_c comes from a network that sees both frames
"""

from __future__ import annotations

import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.losses.motion_models import centred_coordinates, fit_motion, motion_fields, motion_model
from model.segments import blend, segment_averages

MAX_RESIDUAL_PX = 10.0  # all constants here are from RCF's released code
LOGIT_SCALE = 10.0
ROBUST_OFFSET = 0.01
ROBUST_POWER = 0.4


def explain_flow(
    flow: Float[Tensor, "b 2 h w"],
    masks: Float[Tensor, "b k h w"],
    motions: Float[Tensor, "b k 2"],
    logits: Float[Tensor, "b r hr wr"] | None,
    *,
    scaling: bool = False,
    affine: bool = False,
) -> Float[Tensor, "b 2 h w"]:
    """Return the part of the flow that the segments explain.

    logits: r = 2k channels, along columns for all segments, then along rows; None leaves the residual out.
    scaling: bound the residual of a segment by its own motion, so that pixels move between 0 and 2 times as fast. The
    papers compare with such a variant but give no formula; this one is ours.
    """
    explained = blend(motions, masks)
    if affine:
        explained = explained + affine_flow(flow, masks)
    if logits is not None:
        bound = motions.mT[..., None, None] if scaling else MAX_RESIDUAL_PX
        explained = explained + residual_flow(logits, masks, bound)
    return explained


def residual_flow(
    logits: Float[Tensor, "b r hr wr"],
    masks: Float[Tensor, "b k h w"],
    bound: float | Float[Tensor, "b 2 k 1 1"] = MAX_RESIDUAL_PX,
) -> Float[Tensor, "b 2 h w"]:
    """Return flow whose part from each segment stays within ``bound``, px."""
    logits = F.interpolate(logits, masks.shape[-2:], mode="bilinear", align_corners=False)
    shares = torch.tanh(logits / LOGIT_SCALE).unflatten(1, (2, -1))  # (b, 2, k, h, w)
    return (bound * shares * masks[:, None]).sum(2)


def affine_flow(flow: Float[Tensor, "b 2 h w"], masks: Float[Tensor, "b k h w"]) -> Float[Tensor, "b 2 h w"]:
    """Return each segment's rotation, scaling and shear about its centre: its affine fit minus its mean motion."""
    model = motion_model("affine")
    size = (flow.shape[-2], flow.shape[-1])
    fields = motion_fields(fit_motion(masks, flow, model), size, model)  # (b, k, 2, h, w)
    return (masks[:, :, None] * fields).sum(1) - blend(segment_averages(flow, masks), masks)


def flow_error(
    flow: Float[Tensor, "b 2 h w"], explained: Float[Tensor, "b 2 h w"], *, robust: bool = False
) -> Float[Tensor, ""]:
    """Return the mean absolute error per component in pixels; ``robust`` (ablation) down-weights large errors."""
    difference = (flow - explained).abs()
    return ((difference + ROBUST_OFFSET) ** ROBUST_POWER if robust else difference).mean()


def compactness_loss(mask: Float[Tensor, "b h w"]) -> Float[Tensor, ""]:
    """Return how far a segment reaches from its centre: the mean of m |u - mu|^2, the image being 1 high and 1 wide."""
    rows, columns = (centred_coordinates(size, device=mask.device, dtype=mask.dtype) / 2 for size in mask.shape[-2:])
    position = torch.stack(torch.meshgrid(rows, columns, indexing="ij")).expand(len(mask), -1, -1, -1)
    centre = segment_averages(position, mask[:, None])  # (b, 1, 2)
    return (mask * (position - centre.mT[..., None]).square().sum(1)).mean()


def entropy_loss(masks: Float[Tensor, "b k h w"]) -> Float[Tensor, ""]:
    """Return the entropy of the masks as RCF's released code computes it.

    That code applies a softmax to probabilities, which are the result of one already. So even hard masks have a loss.
    """
    return -(masks * masks.log_softmax(1)).sum(1).mean()
