"""Fine-tunes a student on short episodes, each of which is a pure function of a seed and of the current weights.

The training script keeps hundreds of episodes between steps. Here nothing but the weights lasts from one step to the
next, so a checkpoint resumes identically, and the batch does not depend on the number of workers.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping
from functools import cached_property

import numpy as np
import torch
from torch import Tensor, nn

from model.masks import Image
from model.methods import Student
from model.types import LossTerms
from model.video import Stream, StreamConfig
from model.video.foreground import ForegroundDetection
from model.weights import load_state_dict
from tasks._legacy.student.camera_crowds import camera_crowd
from tasks.errors import ConfigError
from tasks.experiment import OptimisationConfig
from tasks.footage.rendering.cameras import CameraScene, Kind, Material, Sprite, drawn_kinds, random_crowd
from tasks.training.data._crowds import CrowdSample, crowd_loss, samples_of
from tasks.training.data._episodes import DisturbedEpisode, Episode, play_frame
from tasks.training.data._loader import Sample
from tasks.visualisation.pictures import contact_sheet, overlay
from tasks.weights import INSTANCE_NETWORK

_WITH_PAST = 0.75  # a camera that is worth fine-tuning for has mostly been running for a while
_LEAD_IN_FRAMES = 2  # played without a loss, at a random stride, so that the loss also meets the later parts of a scene

# crowds of drawn figures preserve the kinds that the footage lacks
_DRAWN_FRACTION = 0.15
_DRAWN_PER_CROWD = 40

_NUM_PICTURED = 4
_PICTURED_FRAME = 12
_PICTURE_HEIGHT = 128


class FineTuning(nn.Module):
    """The training wrapper of a student: its batch holds the seeds of episodes, and which of them play a video."""

    labeller = None

    def __init__(self, student: Student, material: Material) -> None:
        super().__init__()
        self.student = student
        self._material = material

    def batches(
        self, config: OptimisationConfig, start_step: int, rank: int = 0, world_size: int = 1
    ) -> Generator[tuple[int, Sample]]:
        """Yield each step with this worker's batch. Unless ``video_fraction`` is 1, every step has a rendered scene."""
        size = config.global_batch_size
        fraction = self.student.config.video_fraction
        if size < world_size:
            raise ConfigError(
                f"global_batch_size={size} can not be shared by {world_size} workers; expected a sample for each"
            )
        is_video = torch.arange(size) < min(round(fraction * size), size - (fraction < 1 < size))
        for step in range(start_step, config.num_steps):
            seeds = torch.from_numpy(np.random.default_rng((config.seed, step)).integers(2**62, size=size))
            batch = {"seed": seeds, "is_video": is_video}
            yield step, {name: each[rank::world_size] for name, each in batch.items()}

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the loss of the foreground network, plus that of the student's own instance network."""
        pixels = self._foreground_loss(batch)
        network = self.student.instances
        if network is None:
            return pixels
        samples = [each for seed in batch["seed"].tolist() for each in self._crowd_samples(seed, network.zoom)]
        objects = crowd_loss(network, samples)
        return LossTerms(total=pixels.total + objects.total, parts={**pixels.parts, **objects.parts})

    def _crowd_samples(self, seed: int, zoom: float) -> Iterator[CrowdSample]:
        rng = np.random.default_rng((seed, 2))
        cameras = self._material.cameras
        count = 0
        while count < (self.student.config.crowds or 0):
            if cameras and rng.random() > _DRAWN_FRACTION:
                crowd = camera_crowd(rng, cameras[int(rng.integers(len(cameras)))], self._stand_ins)
            else:
                crowd = random_crowd(rng, self._drawn, self._material.photos)
            yield from (samples := samples_of(crowd, zoom))
            count += bool(samples)

    @cached_property
    def _drawn(self) -> list[Kind]:
        return drawn_kinds(self._material.photos, _DRAWN_PER_CROWD * (self.student.config.crowds or 0))

    @cached_property
    def _stand_ins(self) -> list[Sprite]:
        real = [each.sprite for camera in self._material.cameras for kind in camera.kinds for each in kind.specimens]
        return real + [sprite for kind in self._drawn for sprite in kind.sprites]

    def _foreground_loss(self, batch: Mapping[str, Tensor]) -> LossTerms:
        """Play the episodes on-policy, and return the mean loss of their last ``episode_frames`` frames."""
        network = self.student.network
        count = self.student.config.episode_frames
        episodes = list(map(self._episode, batch["seed"].tolist(), batch["is_video"].tolist()))
        with torch.no_grad():
            for _ in range(_LEAD_IN_FRAMES):
                play_frame(network, episodes)
        torch.clear_autocast_cache()  # its copies of the weights have no gradient
        for episode in episodes:
            episode.stride = 1
        fills_mosaics = len(episodes) % 4 == 0
        losses = [play_frame(network, episodes, as_mosaics=fills_mosaics and n % 2 == 1) for n in range(count)]
        parts = {name: torch.stack([each.parts[name] for each in losses]).mean() for name in losses[0].parts}
        return LossTerms(total=torch.stack([each.total for each in losses]).mean(), parts=parts)

    def after_step(self) -> None:
        """Forward the hook to the student."""
        self.student.after_step()

    def finish(self) -> None:
        """Apply ``bundled_fraction``."""
        network = self.student.instances
        fraction = self.student.config.bundled_fraction
        if network and fraction:
            bundled = load_state_dict(INSTANCE_NETWORK)
            for name, weight in network.named_parameters():
                weight.detach().lerp_(bundled.get(name, weight.detach()).to(weight), fraction)

    def picture(self) -> Image:
        """Draw a frame of a few fixed scenes with its label and with the student's mask."""
        network = self.student.network.folded()
        rows = []
        for seed in range(_NUM_PICTURED):
            scene = CameraScene(seed, self._material, video_fraction=float(seed % 2))
            stream = Stream(network, scene.frame_rate, StreamConfig(detection=ForegroundDetection(max_enlargement=1.0)))
            for frame in map(scene.frame, range(_PICTURED_FRAME)):
                mask = stream.update(frame.image).probability > 0.5
            rows.append([frame.image, overlay(frame.image, frame.ids > 0), overlay(frame.image, mask)])
        return contact_sheet(rows, height=_PICTURE_HEIGHT)

    def _episode(self, seed: int, is_video: bool) -> Episode:
        scene = CameraScene(seed, self._material, float(is_video))
        rng = np.random.default_rng((seed, 1))
        episode = DisturbedEpisode(scene, rng, with_past=_WITH_PAST, with_prior=0.0)
        longest = (scene.num_frames - 1 - self.student.config.episode_frames) // _LEAD_IN_FRAMES
        episode.stride = round(max(1, longest) ** rng.random())
        episode.learns_rims = True
        return episode
