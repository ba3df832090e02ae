"""From K segments to two groups by the features under them, as GWM merges before it scores.

GWM, section 3.3 and its released code: pool a feature map under each segment, take cosine affinities, cluster the K x K
graph spectrally into two. The features are any map: DINO keys where weights are at hand, decoder features, colour.

``decoder`` uses the network's own features, ``colour`` the image, and ``motion`` the optical flow. ``dino``, which
GWM's released code uses, needs DINO's weights.
"""

from __future__ import annotations

from typing import Literal, Protocol, get_args, runtime_checkable

import torch
from jaxtyping import Bool, Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.images import Normalisation, resize_image
from model.losses.motion_models import MotionModelName, fit_motion, motion_model
from model.types import Segmentation

FeatureName = Literal["decoder", "colour", "motion", "dino"]
FEATURE_NAMES: tuple[FeatureName, ...] = get_args(FeatureName)

MergingName = Literal["decoder", "colour", "motion"]
"""Features that need no extra weights, and so are available for every model."""

MASS_FLOOR = 1e-12  # least mass of a segment when pooling (released code)
NORM_FLOOR = 1e-6  # least norm of a pooled feature (released code)
AFFINITY_FLOOR = 1e-6  # released code; the paper has 1e-12


@runtime_checkable
class FeatureSource(Protocol):
    """Makes a feature map of a batch of images and their segments."""

    def __call__(
        self,
        images: Float[Tensor, "b 3 H W"],
        segmentation: Segmentation,
        flow: Float[Tensor, "b 2 Hf Wf"] | None = None,
    ) -> Float[Tensor, "b c h w"]:
        """Return features; images are RGB in 0..255, flow in pixels of its own grid."""
        ...


def decoder_features(
    images: Float[Tensor, "b 3 H W"], segmentation: Segmentation, flow: Float[Tensor, "b 2 Hf Wf"] | None = None
) -> Float[Tensor, "b c h w"]:
    """Return the features that the network returned with its segments."""
    if segmentation.features is None:
        raise InputError("this network offers no features of its own: merge by colour, motion or dino instead")
    return segmentation.features


def colour_features(
    images: Float[Tensor, "b 3 H W"], segmentation: Segmentation, flow: Float[Tensor, "b 2 Hf Wf"] | None = None
) -> Float[Tensor, "b 3 h w"]:
    """Return opponent colours, centred on the image's mean, so that cosines compare hue and lightness.

    Lightness, red-green and yellow-blue: in plain RGB all three channels mostly repeat the lightness.
    """
    height, width = segmentation.probabilities.shape[-2:]
    red, green, blue = (F.interpolate(images.float(), (height, width), mode="area") / 255).unbind(1)
    opponent = torch.stack([(red + green + blue) / 3, red - green, (red + green) / 2 - blue], dim=1)
    return opponent - opponent.mean((2, 3), keepdim=True)


def motion_features(
    images: Float[Tensor, "b 3 H W"],
    segmentation: Segmentation,
    flow: Float[Tensor, "b 2 Hf Wf"] | None = None,
    *,
    name: MotionModelName = "affine",
) -> Float[Tensor, "b c h w"]:
    """Return the parameters of each segment's own motion, laid out by its mask and centred on the whole image's.

    Segments of one object move alike, so their parameters point the same way from those of the scene.
    """
    if flow is None:
        raise InputError("merging by motion needs optical flow: give flow, or merge by decoder, colour or dino")
    model = motion_model(name)
    masks = segmentation.probabilities
    resized = F.interpolate(flow, (masks.shape[-2], masks.shape[-1]), mode="area")
    theta = fit_motion(masks, resized, model).flatten(2)  # (b, k, 2p)
    whole = fit_motion(torch.ones_like(masks[:, :1]), resized, model).flatten(2)
    return torch.einsum("bkhw,bkc->bchw", masks, theta - whole)


class DinoFeatures:
    """Keys of the last block of a DINO ViT, on images of the network's size (GWM's released merging: ViT-S/8).

    image_size: rows and columns; None takes the images' own, as GWM's code does for still images (ViT-B/8).
    keys: a ``model.networks.backbones.DinoKeys``; not named in the signature, since timm takes seconds to import.
    """

    def __init__(self, keys: nn.Module, *, image_size: tuple[int, int] | None = (128, 224)) -> None:
        self.keys = keys
        self.image_size = image_size

    @torch.no_grad()
    def __call__(
        self,
        images: Float[Tensor, "b 3 H W"],
        segmentation: Segmentation,
        flow: Float[Tensor, "b 2 Hf Wf"] | None = None,
    ) -> Float[Tensor, "b c h w"]:
        """Return the keys; the images are resized as for the segmentation network."""
        height, width = images.shape[-2:]
        resized = resize_image(images.float(), self.image_size or (height, width))
        (features,) = self.keys(Normalisation().to(resized)(resized)).values()
        return features


def feature_source(name: str, dino: nn.Module | None = None) -> FeatureSource:
    """Return the source called ``name``; ``dino`` needs the network with its weights.

    Raises InputError for an unknown name, and for dino without a network.
    """
    if name == "dino":
        if dino is None:
            raise InputError("merging by dino needs its weights: give a DINO ViT checkpoint, or merge by decoder")
        return DinoFeatures(dino)
    plain: dict[str, FeatureSource] = {
        "decoder": decoder_features,
        "colour": colour_features,
        "motion": motion_features,
    }
    if name not in plain:
        raise InputError(f"no features {name!r}: expected one of {', '.join(FEATURE_NAMES)}")
    return plain[name]


def pool_features(
    probabilities: Float[Tensor, "b k h w"], features: Float[Tensor, "b c hf wf"]
) -> Float[Tensor, "b k c"]:
    """Return the mean feature under each soft segment, L2-normalised; features are resized to the masks."""
    if features.shape[-2:] != probabilities.shape[-2:]:
        features = F.interpolate(features, size=probabilities.shape[-2:], mode="bilinear", align_corners=False)
    masks = probabilities.flatten(2)
    pooled = masks @ features.flatten(2).mT / masks.sum(-1, keepdim=True).clamp_min(MASS_FLOOR)
    return F.normalize(pooled, dim=-1, eps=NORM_FLOOR)


def affinity_matrix(pooled: Float[Tensor, "b k c"], *, floor: float = AFFINITY_FLOOR) -> Float[Tensor, "b k k"]:
    """Return cosine similarities of unit features, floored so that the graph stays connected."""
    return (pooled @ pooled.mT).clamp_min(floor)


def spectral_bipartition(affinity: Float[Tensor, "b k k"]) -> Bool[Tensor, "b k"]:
    """Split each graph in two: 2-means on the second eigenvector of its normalised Laplacian.

    The first eigenvector divided by the root of the degrees is constant, so the two-dimensional embedding that
    spectral clustering uses differs only along the second, and 2-means on a line is exact: the best of K - 1 cuts of
    the sorted values. Node 0 is always in group False.

    scikit-learn's spectral clustering gives the same groups, but for two cases: the best of its ten random starts is
    not always the best there is, and where eigenvalues coincide, as in a graph whose affinities are all equal, the
    second eigenvector is arbitrary; both groups are non-empty even then.
    """
    if affinity.shape[-1] < 2:
        raise InputError(f"affinity of {affinity.shape[-1]} segment: expected K >= 2 to split in two")
    weights = affinity.double().clone()
    weights.diagonal(dim1=-2, dim2=-1).zero_()
    root_degree = weights.sum(-1).clamp_min(MASS_FLOOR).sqrt()
    normalised = weights / root_degree[:, :, None] / root_degree[:, None, :]
    _, vectors = torch.linalg.eigh(-normalised)  # same vectors as the Laplacian I - W, in ascending order
    labels = _two_means_on_a_line(vectors[..., 1] / root_degree)
    return labels ^ labels[:, :1]


def merge_segments(
    probabilities: Float[Tensor, "b k h w"], features: Float[Tensor, "b c hf wf"]
) -> Bool[Tensor, "b k"]:
    """Return which of two groups each segment of each image belongs to; K=2 needs no merging."""
    batch, num_segments = probabilities.shape[:2]
    if num_segments == 2:
        return torch.tensor([False, True], device=probabilities.device).expand(batch, 2)
    return spectral_bipartition(affinity_matrix(pool_features(probabilities, features)))


def merge_by(
    name: MergingName,
    images: Num[Tensor, "b 3 H W"],
    segmentation: Segmentation,
    flow: Float[Tensor, "b 2 Hf Wf"] | None = None,
) -> Bool[Tensor, "b k"] | None:
    """Run ``merge_segments`` with the named features; return None if their input is missing."""
    if name == "decoder" and segmentation.features is None:
        return None
    if name == "motion" and (flow is None or not bool(flow.isfinite().all())):
        return None
    return merge_segments(segmentation.probabilities, feature_source(name)(images.float(), segmentation, flow))


def _two_means_on_a_line(values: Float[Tensor, "b k"]) -> Bool[Tensor, "b k"]:
    ordered, order = values.sort(dim=-1)
    count = torch.arange(1, values.shape[-1], device=values.device)
    left = ordered.cumsum(-1)[:, :-1]
    right = ordered.sum(-1, keepdim=True) - left
    # the within-cluster spread is smallest where the between-cluster sum of squares is largest
    between = left.square() / count + right.square() / (values.shape[-1] - count)
    cut = between.argmax(-1, keepdim=True)
    ranks = order.argsort(-1)
    return ranks > cut
