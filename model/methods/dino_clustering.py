"""Training-free baselines: k-means or spectral clustering of the DINO keys of each image.

GWM's Table 6 uses them to measure what motion adds to self-supervised features. Both follow scikit-learn's definitions.
"""

from __future__ import annotations

from typing import Literal, get_args

import torch
from jaxtyping import Float, Int
from torch import Tensor
from torch.nn import functional as F

from model.clustering import k_means
from model.errors import InputError
from model.foreground.evidence import border_strip
from model.foreground.merging import AFFINITY_FLOOR, FeatureSource
from model.types import Segmentation

ClusteringAlgorithm = Literal["k-means", "spectral"]

_SEED = 0  # makes the baselines deterministic

_SMALL_MATRIX = 256  # rows, below which all eigenvectors take milliseconds
_EXTRA_VECTORS = 8  # oversampling, which speeds up convergence
_MAX_ITERATIONS = 100
_RESIDUAL = 1e-8  # of a unit eigenvector, in double precision


def spectral_clusters(points: Float[Tensor, "n c"], num_clusters: int) -> Int[Tensor, " n"]:
    """Return the cluster of each point by normalised cuts on the graph of cosine similarities.

    This is k-means on the leading eigenvectors of the normalised affinity, divided by the square roots of the degrees
    (von Luxburg, 2007), as in scikit-learn's SpectralClustering with a precomputed affinity.
    """
    if not 2 <= num_clusters <= len(points):
        raise InputError(f"num_clusters={num_clusters}: expected 2 to {len(points)}, the number of points")
    unit = F.normalize(points.double(), dim=-1)
    weights = (unit @ unit.mT).clamp_min(AFFINITY_FLOOR)
    weights.fill_diagonal_(0)
    root_degree = weights.sum(-1).sqrt()
    vectors = leading_eigenvectors(weights / root_degree[:, None] / root_degree[None], num_clusters)
    return k_means(vectors / root_degree[:, None], num_clusters)


def leading_eigenvectors(matrix: Float[Tensor, "n n"], count: int) -> Float[Tensor, "n m"]:
    """Return the eigenvectors of the ``count`` largest eigenvalues of a symmetric matrix, ascending.

    Subspace iteration with Rayleigh-Ritz (Golub and Van Loan, section 8.2): quick where eigenvalues fall off, as those
    of image affinities do. Where it does not converge, or the matrix is small, all eigenvectors are computed.
    """
    size = len(matrix)
    if size > _SMALL_MATRIX:
        generator = torch.Generator().manual_seed(_SEED)
        start = torch.randn(size, count + _EXTRA_VECTORS, generator=generator, dtype=torch.float64)
        basis = torch.linalg.qr(start.to(matrix)).Q
        for _ in range(_MAX_ITERATIONS):
            image = matrix @ basis
            values, rotation = torch.linalg.eigh(basis.mT @ image)
            vectors = (basis @ rotation)[:, -count:]
            mapped = (image @ rotation)[:, -count:]
            if float((mapped - vectors * values[-count:]).norm(dim=0).max()) < _RESIDUAL:
                return vectors
            basis = torch.linalg.qr(image).Q
    return torch.linalg.eigh(matrix)[1][:, -count:]


class KeyClustering:
    """Clusters the features of each image: a ``Segmenter`` that has nothing to train.

    Cluster indices are arbitrary in each image, so clusters are sorted by how much of the image border they cover.
    One set of indices can then be the foreground of a whole clip, without labels.
    """

    def __init__(self, features: FeatureSource, *, algorithm: str, num_segments: int) -> None:
        if algorithm not in get_args(ClusteringAlgorithm):
            raise InputError(f"algorithm={algorithm!r}: expected one of {', '.join(get_args(ClusteringAlgorithm))}")
        if num_segments < 2:
            raise InputError(f"num_segments={num_segments}: expected 2 or more, foreground and background")
        self.num_segments = num_segments
        self._features = features
        self._algorithm = algorithm

    @torch.no_grad()
    def segment(self, images: Float[Tensor, "b 3 H W"], flow: Float[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Return hard segments at the resolution of the features, with the features to merge them by."""
        whole = torch.full((len(images), 2, 1, 1), 0.5, device=images.device)
        features = self._features(images, Segmentation(probabilities=whole))
        points = F.normalize(features.flatten(2).mT.float(), dim=-1)  # (b, n, c)
        cluster = k_means if self._algorithm == "k-means" else spectral_clusters
        labels = torch.stack([cluster(image, self.num_segments) for image in points]).unflatten(1, features.shape[-2:])
        masks = F.one_hot(labels, self.num_segments).permute(0, 3, 1, 2).float()
        return Segmentation(probabilities=_ordered_by_border(masks), features=features.float())


def _ordered_by_border(masks: Float[Tensor, "b k h w"]) -> Float[Tensor, "b k h w"]:
    """Sort segments by how much of the image border they cover, ascending."""
    border = (masks * border_strip(*masks.shape[-2:], device=masks.device)).sum((2, 3))
    order = border.argsort(dim=1, stable=True)
    return masks.gather(1, order[:, :, None, None].expand_as(masks))
