"""Motion verification: decides whether the motion masks of a chunk show an object, or only noise and parallax."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import torch
from jaxtyping import Float
from torch import Tensor

from model.masks import downscale
from model.video._chunk import Chunk, Stage
from model.video._flow import ChunkFlow, FrameBatch, batches_with_flow
from model.video._masks import mask_area
from model.video.stages.motion_segmentation import MotionSegmentation, interpolate_frames

_TIME_LAPSE = "time lapse"


@dataclass(frozen=True, kw_only=True)
class MotionVerification(Stage):
    """Keeps strong motion. Otherwise it repeats the motion segmentation on a time lapse of the chunk.

    A distant car or a speaking face moves less per frame than the error of the optical flow, but more over 4 or 12
    frames. Parallax grows in the same way, so the time lapse may add an object only if the camera stays in place; with
    a moving camera it can only confirm one. Unconfirmed masks move from the foreground to ``chunk.weak_motion``.
    """

    confident_probability: float = 0.9
    """Pixels above this probability count towards the areas below, which are fractions of the frame."""
    window_frames: int = 24
    """Areas are averaged over this many frames, and the best window counts."""
    static_camera_area: float = 0.0005
    """Area that is strong evidence with a static camera. A falling ball covers about 0.002."""
    moving_camera_area: float = 0.005
    """Area that is strong evidence with a moving camera, where parallax produces smaller ones."""
    weak_area: float = 0.003
    """With a moving camera, an area between this and ``moving_camera_area`` needs the time lapse's confirmation."""
    confirming_area: float = 0.0005
    """Mean area in the time lapse that confirms weak evidence."""
    slow_probability: float = 0.6
    """Pixels above this probability count towards ``slow_area``."""
    slow_area: float = 0.01
    """Mean area above which the masks of the time lapse replace the foreground."""
    time_lapse_stride: int = 4
    """The time lapse consists of every n-th frame."""
    time_lapse_gaps: tuple[int, ...] = (1, -1, 3, -3)
    """Gaps of its optical flow, in its own frames."""
    time_lapse_side_px: int = 427
    """Longer side of its frames."""
    segmentation: MotionSegmentation = field(default_factory=MotionSegmentation)
    """Segments the time lapse."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep the frames of the time lapse."""
        for index, image in batch.every(self.time_lapse_stride):
            chunk.kept[_TIME_LAPSE][index] = downscale(image, self.time_lapse_side_px)

    def run(self, chunk: Chunk) -> None:
        """Keep, replace or empty the foreground."""
        areas = mask_area(chunk.foregrounds(), self.confident_probability)
        area = float(areas.unfold(0, min(len(areas), self.window_frames), 1).mean(1).max())
        is_static = chunk.flow.camera_is_static
        if area >= (self.static_camera_area if is_static else self.moving_camera_area):
            return
        slow, camera_stays = self._segment_time_lapse(chunk)
        confirmed = len(slow) < 2 or float((slow > self.confident_probability).float().mean()) >= self.confirming_area
        if not is_static and area >= self.weak_area and confirmed:
            return
        if camera_stays and float((slow > self.slow_probability).float().mean()) >= self.slow_area:
            stride = self.time_lapse_stride
            chunk.set_foreground(interpolate_frames(slow.__getitem__, len(slow), chunk.num_frames, stride))
            return
        chunk.weak_motion = torch.stack(list(chunk.foregrounds()))
        chunk.set_foreground(map(torch.zeros_like, chunk.weak_motion))

    def _segment_time_lapse(self, chunk: Chunk) -> tuple[Float[Tensor, "n h w"], bool]:
        """Return the motion masks of the time lapse, and whether the camera stays in place."""
        config = replace(chunk.flow_config, gaps=self.time_lapse_gaps, side_px=self.time_lapse_side_px)
        flow, masks = ChunkFlow(config.static_camera_speed * self.time_lapse_stride), list[Tensor]()
        for batch in batches_with_flow(chunk.kept[_TIME_LAPSE].values(), chunk.networks.flow_estimator, config):
            masks.extend(self.segmentation.segment(chunk.networks, batch).probabilities[:, 1].cpu())
            flow.extend(batch.flows)
        return torch.stack(list(self.segmentation.remove_noise(masks, flow))), flow.camera_stays_in_place
