"""The blended flow at full resolution, as a reference for the folded loss."""

from torch import Tensor
from torch.nn import functional as F

from model.losses.motion_models import fit_motion, motion_fields, motion_model


def blended_reconstruction(probabilities: Tensor, flow: Tensor, name: str = "quadratic") -> Tensor:
    """Return sum_k m_k Phi theta_k, each theta_k fitted with weights m_k^2."""
    model = motion_model(name)
    height, width = flow.shape[-2:]
    masks = F.interpolate(probabilities, (height, width), mode="bilinear", align_corners=False)
    theta = fit_motion(masks.square(), flow, model)
    return (masks[:, :, None] * motion_fields(theta, (height, width), model)).sum(1)
