"""The legacy tracker of moving cameras. No preset runs it; it stays for code that imports it."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import torch
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.clustering import k_means
from model.masks import MAX_8_BIT_ID
from model.masks.soft import paste_masks
from model.video._chunk import Networks
from model.video._flow import ChunkFlow
from model.video._keyframes import Keyframes
from model.video.tracking._association import ComponentTracker
from model.video.tracking.appearance import InstanceEmbedding
from model.video.tracking.identities import ChunkTracks


@dataclass(frozen=True, kw_only=True)
class InstanceTracking:
    """Clusters the foreground by appearance, then tracks the connected components of each cluster with optical flow.

    Appearance separates a dog from the person that it touches. Position and motion separate two similar dogs. Without
    keyframe features there is one cluster.
    """

    min_patch_coverage: float = 0.7
    """Only patches with this foreground fraction are clustered; others also show the background."""
    num_fragments: int = 40
    """k-means over-segments the patches into this many fragments, which average linkage then merges."""
    merge_similarity: float = 0.3
    """Fragments are merged while their mean cosine similarity is at least this."""
    min_cluster_fraction: float = 0.05
    """Clusters with a smaller fraction of the foreground are dropped. With 0.03, the rims of objects can get ids."""
    tracker: ComponentTracker = field(default_factory=ComponentTracker)
    """Tracks the components of one cluster."""

    def track(
        self,
        masks: Iterable[Float[Tensor, "h w"]],
        flow: ChunkFlow,
        keyframes: Keyframes | None,
        networks: Networks,
        stride: int = 1,
    ) -> ChunkTracks:
        """Return the objects in the foreground of every frame. Tracking runs at the resolution of the optical flow.

        Components are associated in the keyframes, or without any in every ``stride``-th frame.
        """
        size = flow.size
        soft = torch.empty(len(flow), *flow.size)
        for frame, mask in enumerate(masks):
            soft[frame] = F.interpolate(mask[None, None], size, mode="area")[0, 0]
        foreground = soft > 0.5
        network = networks.instance_embedding
        indices = list(range(0, len(soft), stride))
        clusters = torch.zeros(len(indices), *size, dtype=torch.long)
        centres = torch.ones(1, 1)
        if isinstance(network, InstanceEmbedding):
            centres = F.normalize(torch.ones(1, network.layer.out_features))
            fits = keyframes is not None and keyframes.features.shape[1] == network.layer.in_features
            if keyframes is not None and fits and foreground[keyframes.indices].any():
                indices = keyframes.indices
                clusters, centres = self._cluster_pixels(soft[indices], keyframes, network)
        ids, cluster_of = self.assign_ids(foreground, clusters, indices, flow)
        return ChunkTracks(
            ids=F.interpolate(ids[:, None], mask.shape, mode="nearest")[:, 0].numpy(),
            confidence={number: float(soft[ids == number].mean()) for number in ids.unique().tolist() if number},
            embeddings={number: centres[cluster] for number, cluster in cluster_of.items()},
        )

    def assign_ids(
        self, foreground: Bool[Tensor, "t h w"], clusters: Int[Tensor, "n h w"], indices: list[int], flow: ChunkFlow
    ) -> tuple[UInt8[Tensor, "t h w"], dict[int, int]]:
        """Return the id of each foreground pixel, and the cluster of each id, given the clusters in some frames."""
        key_ids = torch.zeros_like(clusters)
        cluster_of = dict[int, int]()
        for cluster in range(int(clusters.max()) + 1):
            mask = (clusters == cluster) & foreground[indices]
            known = len(cluster_of)
            if mask.any() and known < MAX_8_BIT_ID:
                local = self.tracker.track(mask, indices, flow, MAX_8_BIT_ID - known)
                key_ids += torch.where(local > 0, local + known, 0)
                cluster_of |= dict.fromkeys(range(known + 1, known + int(local.max()) + 1), cluster)
        ids = torch.zeros(foreground.shape, dtype=torch.uint8)
        distance = (torch.arange(len(ids))[:, None] - torch.tensor(indices)).abs()
        for frame, nearest in enumerate(distance.argsort(1)[:, :2].tolist()):
            for key in nearest[:1] if frame == indices[nearest[0]] else nearest:  # the second fills occluded parts
                warped = flow.propagate_ids(key_ids[key], indices[key], frame) * foreground[frame]
                ids[frame] = torch.where(ids[frame] == 0, warped, ids[frame])
        return ids, cluster_of

    def cluster_centres(
        self, embeddings: Float[Tensor, "n d rows columns"], coverage: Float[Tensor, "n rows columns"]
    ) -> Float[Tensor, "m d"]:
        """Return the unit centre of each appearance cluster, largest first, given each patch's foreground fraction."""
        coverage = coverage.clamp_min(1e-6)  # if no patch is covered, all count
        inside = coverage > self.min_patch_coverage * min(1.0, float(coverage.max()))
        vectors = embeddings.movedim(1, -1)[inside]
        weights = coverage[inside]
        count = min(self.num_fragments, len(vectors))
        start = _farthest_point_labels(vectors, count)
        fragment = k_means(vectors, count, initial_labels=start)
        sums = torch.zeros(count, vectors.shape[1]).index_add_(0, fragment, vectors * weights[:, None])
        sizes = torch.zeros(count).index_add_(0, fragment, weights)
        sums = sums[sizes > 0]
        sizes = sizes[sizes > 0]
        while len(sizes) > 1:
            means = sums / sizes[:, None]
            similarity = (means @ means.T).fill_diagonal_(-1)
            first, second = divmod(int(similarity.argmax()), len(sizes))
            if similarity[first, second] < self.merge_similarity:
                break
            sums[first] += sums[second]
            sizes[first] += sizes[second]
            rest = torch.arange(len(sizes)) != second
            sums = sums[rest]
            sizes = sizes[rest]
        centres = F.normalize(sums, dim=1)
        # partly covered patches count towards the area, because a thin object has hardly any others
        nearest = torch.einsum("ndrk,md->nrkm", embeddings, centres).argmax(-1)
        is_counted = coverage > 0.5
        areas = torch.zeros(len(centres)).index_add_(0, nearest[is_counted], coverage[is_counted])
        order = areas.argsort(descending=True)[:MAX_8_BIT_ID]
        return centres[order[areas[order] >= self.min_cluster_fraction * areas.sum()]]

    @torch.no_grad()
    def _cluster_pixels(
        self, soft: Float[Tensor, "n h w"], keyframes: Keyframes, network: InstanceEmbedding
    ) -> tuple[Int[Tensor, "n h w"], Float[Tensor, "m d"]]:
        """Return the cluster of each pixel of the keyframes, and the cluster centres."""
        embeddings = network(keyframes.features.cpu())
        rois = keyframes.rois
        centres = self.cluster_centres(embeddings, keyframes.to_patches(soft))
        scores = torch.einsum("ndrk,md->mnrk", embeddings, centres) + 2  # positive, unlike the 0 outside the ROI
        return torch.stack([paste_masks(score, rois, soft.shape[1:]) for score in scores]).argmax(0), centres


def _farthest_point_labels(vectors: Float[Tensor, "p d"], count: int) -> Int[Tensor, " p"]:
    """Assign unit vectors to seeds from farthest point sampling, which gives small, distinct objects a seed too."""
    seeds = []
    nearest = vectors @ vectors.mean(0)
    for _ in range(count):
        seeds.append(vectors[nearest.argmin()])
        nearest = torch.maximum(nearest, vectors @ seeds[-1])
    return (vectors @ torch.stack(seeds).T).argmax(1)
