"""The project's one k-means: OpenCV's, which unlike scikit-learn's adds no import time to ``gwm segment``."""

from __future__ import annotations

import cv2
import numpy as np
import torch
from jaxtyping import Float, Int
from torch import Tensor

from model.errors import InputError


def k_means(
    points: Float[Tensor, "n c"], num_clusters: int, *, num_starts: int = 10, max_iterations: int = 300, seed: int = 0
) -> Int[Tensor, " n"]:
    """Return the cluster of each point by Lloyd's algorithm. The result is deterministic.

    The run with the least inertia among ``num_starts`` k-means++ initialisations wins. The defaults are those of
    scikit-learn. Raises InputError for fewer points than clusters.
    """
    if not 1 <= num_clusters <= len(points):
        raise InputError(f"num_clusters={num_clusters}: expected 1 to {len(points)}, the number of points")
    if num_clusters == 1:  # OpenCV would read a single row as a list of scalars
        return torch.zeros(len(points), dtype=torch.long, device=points.device)
    data = (points - points.mean(0)).detach().float().cpu().contiguous().numpy()
    labels = np.zeros((len(data), 1), np.int32)
    cv2.setRNGSeed(seed)  # OpenCV has one generator per thread
    criteria = (cv2.TERM_CRITERIA_MAX_ITER | cv2.TERM_CRITERIA_EPS, max_iterations, 0.0)
    _, labels, _ = cv2.kmeans(data, num_clusters, labels, criteria, num_starts, cv2.KMEANS_PP_CENTERS)
    return torch.from_numpy(labels[:, 0]).long().to(points.device)
