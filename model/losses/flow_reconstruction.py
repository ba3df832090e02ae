"""GWM's loss: how well the segments explain optical flow when each may move by a simple parametric motion.

Two objectives, which differ for soft masks:

* ``mixture`` is the paper's energy (Eq. 3): the expectation, under the soft masks p, of the residual of each
  segment's own fit, E = sum_u sum_k p_k(u) |F(u) - theta_k phi(u)|^2, fitted with weights p.
* ``blended`` is what the authors' code trains: fitted with weights p^2, then the mean squared difference between F
  and the flow blended from all segments, sum_k p_k theta_k phi.

Both use probabilities upsampled bilinearly to the flow's resolution (the code; the paper upsamples logits) and both
return a mean over both components and all pixels of the flow, in px^2.

Neither leaves the network's resolution (``folding``): the part that depends on the flow is folded onto the small grid,
and a step costs O(h w) however large the flow is. For the mixture the loader does that once per sample, ``fold_flow``;
the blended objective takes products of masks, on a finer grid, and folds the flow in the step (``blended_energy``).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor
from torch.autograd.function import once_differentiable

from model.losses.folding import fold_products, folded_powers, refine, refine_adjoint
from model.losses.motion_models import (
    MotionModel,
    MotionModelName,
    fit_motion,
    gram_matrices,
    motion_fields,
    motion_model,
    remove_global_motion,
    separable_moments,
    solve_motion,
    sum_of_squares,
)


@dataclass(frozen=True, kw_only=True, eq=False)
class FoldedFlow:
    """Everything the mixture objective needs to know about a batch of flows, at the network's resolution.

    products: for both components and the p monomials, F_c * x^a y^b folded onto the small grid.
    energy: sum of |F|^2 over the full-resolution flow, px^2; a constant of the sample, since masks sum to one.
    Both are computed after subtracting the motion of the whole image.
    flow_size: rows and columns of the flow that was folded.
    """

    products: Float[Tensor, "b 2 p h w"]
    energy: Float[Tensor, " b"]
    flow_size: tuple[int, int]


def fold_flow(flow: Float[Tensor, "b 2 H W"], size: tuple[int, int], name: MotionModelName) -> FoldedFlow:
    """Fold full-resolution flow onto a grid of ``size`` rows and columns, for ``mixture_loss``.

    The motion of the whole image is subtracted first. No segment's residual changes by that, and under a moving camera
    float32 represents the rest of the flow far more precisely.
    """
    model = motion_model(name)
    residual = remove_global_motion(flow, model)
    return FoldedFlow(
        products=fold_products(residual, size, model, "pixels"),
        energy=sum_of_squares(residual),
        flow_size=(flow.shape[-2], flow.shape[-1]),
    )


def mixture_loss(
    probabilities: Float[Tensor, "b k h w"], folded: FoldedFlow, name: MotionModelName = "quadratic"
) -> Float[Tensor, ""]:
    """Return the mixture energy (GWM, Eq. 3) per flow component and pixel, in px^2, averaged over the batch.

    By least squares the residual of segment k is sum p_k |F|^2 - c_k' N_k^-1 c_k, and the first terms add up to a
    constant. Differentiating this closed form is exact.
    """
    model = motion_model(name)
    height, width = folded.flow_size
    rows, columns = (
        folded_powers(full, small, 2 * model.degree, "pixels", probabilities.device, probabilities.dtype)
        for full, small in zip(folded.flow_size, probabilities.shape[-2:], strict=True)
    )
    moments = separable_moments(probabilities, rows, columns)  # (b, k, d, d)
    gram = gram_matrices(moments, model)
    products = folded.products.flatten(3).flatten(1, 2)  # (b, 2p, n)
    right = (probabilities.flatten(2) @ products.mT).unflatten(2, (2, model.num_terms)).mT  # (b, k, p, 2)
    theta = solve_motion(gram, right, moments[..., 0, 0])  # (b, k, p, 2)
    explained = (right.double() * theta).sum((1, 2, 3))
    return ((folded.energy - explained) / (2 * height * width)).mean()


def unexplained_motion(flow: Float[Tensor, "b 2 H W"], name: MotionModelName = "quadratic") -> Float[Tensor, " b"]:
    """Return the rms per pixel of the flow after subtracting the best single motion of the whole image, px."""
    residual = remove_global_motion(flow, motion_model(name))
    return residual.square().sum(1).mean((1, 2)).sqrt()


def blended_loss(
    logits: Float[Tensor, "b k h w"],
    flow: Float[Tensor, "b 2 H W"],
    motion_model: MotionModelName = "quadratic",
) -> Float[Tensor, ""]:
    """Return the mean squared error of the blended reconstruction, in px^2 (the authors' code, without its 0.03)."""
    return blended_energy(logits.softmax(1), flow, motion_model).sum().to(logits.dtype) / flow.numel()


def blended_energy(
    probabilities: Float[Tensor, "b k h w"], flow: Float[Tensor, "b 2 H W"], name: MotionModelName = "quadratic"
) -> Float[Tensor, " b"]:
    """Return the sum over pixels and components of the squared residual of the blended flow, px^2, in float64.

    ``probabilities`` sum to one over the segments. Only they get a gradient, and there is no second derivative.
    """
    model = motion_model(name)
    if probabilities.shape[-2:] != flow.shape[-2:]:
        return _BlendedEnergy.apply(probabilities, flow, model)
    residual = remove_global_motion(flow.detach(), model)  # nothing to fold, and midpoints would only add work
    theta = fit_motion(probabilities.square(), residual, model)
    fields = motion_fields(theta, (flow.shape[-2], flow.shape[-1]), model)
    return sum_of_squares(residual - (probabilities[:, :, None] * fields).sum(1))


class _BlendedEnergy(torch.autograd.Function):
    """The energy of each sample. The gradient is computed along with it, while the sample's data are in the cache.

    The residual is sum_u |F(u) - sum_k m_k(u) Phi(u) theta_k|^2. m are the masks at the flow's resolution, bilinearly
    upsampled; theta_k fits F with weights m_k^2. Written out, ::

        sum |F|^2  -  2 sum_k theta_k' <m_k Phi, F>  +  sum_kl theta_k' <m_k m_l Phi, Phi'> theta_l

    so it only needs moments of masks and of products of two masks, which ``folding`` computes on the small grid with
    midpoints. Nothing is approximated.

    First the motion of the whole image is subtracted from the flow. Since masks sum to one, this subtracts the same
    from every theta_k and does not change the residual. Without it, a moving camera would make the three sums large and
    their difference small, and float32 would lose it.
    """

    @staticmethod
    def forward(
        ctx: Any, probabilities: Float[Tensor, "b k h w"], flow: Float[Tensor, "b 2 H W"], model: MotionModel
    ) -> Float[Tensor, " b"]:
        at_once = len(flow) if flow.is_cuda else 1
        parts = [
            _energy_and_gradient(masks, target, model, differentiate=ctx.needs_input_grad[0])
            for masks, target in zip(probabilities.split(at_once), flow.split(at_once), strict=True)
        ]
        if ctx.needs_input_grad[0]:
            ctx.save_for_backward(torch.cat([gradient for _, gradient in parts if gradient is not None]))
        return torch.cat([energy for energy, _ in parts])

    @staticmethod
    @once_differentiable
    def backward(ctx: Any, upstream: Float[Tensor, " b"]) -> tuple[Float[Tensor, "b k h w"], None, None]:
        (gradient,) = ctx.saved_tensors
        return upstream[:, None, None, None].to(gradient.dtype) * gradient, None, None


def _energy_and_gradient(
    probabilities: Float[Tensor, "b k h w"], flow: Float[Tensor, "b 2 H W"], model: MotionModel, *, differentiate: bool
) -> tuple[Float[Tensor, " b"], Float[Tensor, "b k h w"] | None]:
    """Return the energies and, if ``differentiate`` is set, their gradient.

    The maps on the refined grid enter linearly or squared and are differentiated by hand. Their sums are a few hundred
    numbers, which autograd differentiates.
    """
    size = probabilities.shape[-2:]
    flow_size = flow.shape[-2:]
    rows, columns = (
        folded_powers(full, small, 2 * model.degree, "midpoints", flow.device, flow.dtype)
        for full, small in zip(flow_size, size, strict=True)
    )
    residual = remove_global_motion(flow, model)
    products = fold_products(residual, (size[0], size[1]), model, "midpoints").flatten(3).flatten(1, 2)  # (b, 2p, n)
    masks = refine(probabilities)
    moments = torch.cat(
        [separable_moments(masks[:, k:] * masks[:, k : k + 1], rows, columns) for k in range(masks.shape[1])], 1
    )
    fitted, linear = (maps.flatten(2) @ products.mT for maps in (masks.square(), masks))  # (b, k, 2p)
    summed = [tensor.requires_grad_(differentiate) for tensor in (moments, fitted, linear)]
    with torch.set_grad_enabled(differentiate):
        energy = sum_of_squares(residual) + _change_of_energy(moments, fitted, linear, model)
        total = energy.sum()  # autograd.grad from a vector would import sympy, seconds without bytecode
    if not differentiate:
        return energy, None
    upstream = torch.autograd.grad(total, summed)
    fields = rows @ upstream[0] @ columns.mT  # (b, pairs, h2, w2)
    return energy.detach(), _gradient(masks, products, fields, upstream[1], upstream[2])


def _gradient(
    masks: Float[Tensor, "b k h2 w2"],
    products: Float[Tensor, "b q n"],
    fields: Float[Tensor, "b pairs h2 w2"],
    by_fitted: Float[Tensor, "b k q"],
    by_linear: Float[Tensor, "b k q"],
) -> Float[Tensor, "b k h w"]:
    """Backpropagate from the sums over the refined grid to the probabilities."""
    num_segments = masks.shape[1]
    mixed = torch.cat([by_linear, 2 * by_fitted], 1) @ products  # (b, 2k, n)
    gradient, by_squares = mixed.unflatten(2, masks.shape[-2:]).split(num_segments, 1)
    gradient.addcmul_(by_squares, masks)
    for (k, m), field in zip(_pairs(num_segments), fields.unbind(1), strict=True):
        gradient[:, k].addcmul_(field, masks[:, m])
        gradient[:, m].addcmul_(field, masks[:, k])
    return refine_adjoint(gradient)


def _change_of_energy(
    moments: Float[Tensor, "b pairs d d"],
    fitted: Float[Tensor, "b k q"],
    linear: Float[Tensor, "b k q"],
    model: MotionModel,
) -> Float[Tensor, " b"]:
    """Return the terms of the energy that depend on the blended flow.

    ``moments`` are those of products of two masks; ``fitted`` and ``linear`` those of the flow under m^2 and under m.
    """
    right, target = (sums.unflatten(2, (2, -1)).mT for sums in (fitted, linear))  # (b, k, p, 2)
    first, second = torch.tensor(_pairs(linear.shape[1]), device=linear.device).T
    grams = gram_matrices(moments, model)
    own = first == second
    theta = solve_motion(grams[:, own], right, moments[:, own, 0, 0])
    twice = torch.where(own, 1.0, 2.0).double()  # off-diagonal pairs occur twice in the sum over k and l
    blended = (theta[:, first] * (grams.double() @ theta[:, second])).sum((2, 3)) @ twice
    return blended - 2 * (theta * target.double()).sum((1, 2, 3))


def _pairs(num_segments: int) -> list[tuple[int, int]]:
    return [(k, m) for k in range(num_segments) for m in range(k, num_segments)]
