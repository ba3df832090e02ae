"""Turns the last estimate into the result of a chunk, by tracking its objects."""

from __future__ import annotations

from dataclasses import replace

import torch

from model.video.chunk import ChunkResult, Networks
from model.video.scene import Scene
from model.video.steps.base import Estimate
from model.video.tracking.appearance import with_appearance, with_parts_joined
from model.video.tracking.multi_object import MultiObjectTracking


def track(tracking: MultiObjectTracking, estimate: Estimate, scene: Scene, networks: Networks) -> ChunkResult:
    """Assign the ids. The coarse masks tell the objects of background subtraction from its scenery."""
    chunk = scene.whole
    found = estimate.found
    sharp = found.sharp_frames
    detector = networks.instances if sharp else networks.close_ups or networks.instances
    tracks = tracking.track(found.masks, found.camera, chunk.frame_rate, detector, cells_at=found.cells_at)
    if sharp:
        interval = (len(chunk) - 1) / (len(scene.chunk) - 1)  # between the measured frames
        known = [estimate.coarse[round(t / interval)] if t in sharp else torch.ones(1, 1) for t in range(len(chunk))]
        tracks = tracking.without_scenery(
            tracks, known, chunk.frame_rate, estimate.changes, drops_unsure=bool(found.cells) and not chunk.is_stills
        )
        if keyframes := estimate.keyframes:
            keyframes = replace(keyframes, indices=[round(index * interval) for index in keyframes.indices])
            tracks = with_parts_joined(tracks, keyframes, networks.instance_embedding)
    else:
        tracks = with_appearance(replace(tracks, is_exact=False), estimate.keyframes, networks.instance_embedding)
    return ChunkResult(
        segments=found.masks,
        tracks=replace(tracks, zoom=found.camera.num_pixels / chunk.camera.num_pixels),
        sharp_frames=sharp,
        has_static_camera=bool(sharp),
        is_stills=chunk.is_stills,
        warning=None if sharp else estimate.warning,
        references=estimate.references,
        needs_memory=estimate.needs_memory,
    )
