"""Training samples for ``ForegroundNetwork`` whose background model the network itself has built.

The network decides what the plate learns, and sees its own last mask. Trained on plates and masks that come from the
truth, it would never meet its own errors. So every training step also advances the scenes of its batch by one frame,
with the network's output: on-policy training, as in DAgger (Ross et al., 2011).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float

from model.masks.resize import resize_area, resize_linear
from model.networks.foreground_network import CELL_PX, Foreground, ForegroundNetwork
from model.types import LossTerms
from model.video.plate import RunningPlate
from model.video.registration import warp_plane
from recipes.cameras.material import mask_core
from recipes.cameras.noise import SIZE, MovingNoise
from recipes.cameras.scene import FILMED, Playable, SceneFrame
from recipes.disturbances import Disturbances
from recipes.foreground_loss import box_targets, foreground_loss

_CELLS = (SIZE[0] // CELL_PX, SIZE[1] // CELL_PX)
_PAST_FRAMES = 6
_PARTICLE_WEIGHT = 8.0
_ISOLATED_WEIGHT = 1.5
_NEAR = np.ones((13, 13), np.uint8)
_SMALL_AREA_PX = 300
_MAX_SMALL_WEIGHT = 6.0
_CROWD = 16  # figures
_MAX_CROWD_WEIGHT = 2.0  # with more, the network fills the gaps between them
_LARGE_AREA_PX = 2500
_MOVING_RECALL_WEIGHT = 1.6  # of smaller objects before a moving camera, which no other cue finds
_CONTACT_SHADOW_PX = 6
_DARK_LEVEL = 90


class Episode:
    """A scene that is played frame by frame: ``sample`` and ``advance`` take turns until ``is_finished``.

    Args:
        scene: the recording.
        rng: of all other random choices.
        with_past: the probability that the plate has seen the scene before; otherwise it starts like a new stream.
        with_prior: the probability that the network also gets the simulated mask of other cues.

    Attributes:
        stride: the number of frames by which ``sample`` moves on.
        learns_rims: see ``pixel_weights``.
    """

    learns_rims = False

    def __init__(
        self, scene: Playable, rng: np.random.Generator, with_past: float = 0.45, with_prior: float = 0.25
    ) -> None:
        self._scene = scene
        self._index = 0
        self.stride = 1
        self._prior = _PriorSimulation(scene, rng) if rng.random() < with_prior else None
        step = int(rng.integers(2, 30))
        past = range(-_PAST_FRAMES * step, 0, step) if rng.random() < with_past and not scene.is_moving else range(1)
        for index in past:
            frame = scene.frame(index)
            if index == past[0]:
                self._plate = RunningPlate(frame.image)
                self._ghosts = _covered(frame).astype(np.float32)
            self._observe(frame)
            known = (frame.ids == FILMED) & (index < 0)
            self._update(known.astype(np.float32), self._stale(), step / scene.frame_rate)
        if past[0]:
            age = rng.uniform(2, 16)  # each sample stands for several frames
            self._plate.weight *= age
            self._plate.num_frames *= age
            self._plate.resume_at(scene.frame(0).image)

    @property
    def is_finished(self) -> bool:
        """Whether the last frame has been played."""
        return self._index + self.stride >= self._scene.num_frames

    def sample(self) -> tuple[Float[np.ndarray, ...], ...]:
        """Render the next frame; return the network's input, and the four targets of ``foreground_loss``."""
        self._index += self.stride
        frame = self._scene.frame(self._index)
        if step := self._scene.camera_step(self._index - self.stride, self._index):
            is_new = self._plate.follow(step, frame.image)
            self._ghosts = np.where(is_new, _covered(frame), warp_plane(self._ghosts, step.homography))
        self._observe(frame)
        prior = None
        is_unseen = frame.is_waiting
        if self._prior:
            prior = self._prior(frame, self._index / self._scene.frame_rate)
            is_unseen = is_unseen & ~self._prior.found[frame.ids]
        ids = frame.ids * ~is_unseen
        boxes = box_targets(ids * (ids != FILMED) * (step is None))  # a moving camera may see a figure twice
        masks = (ids > 0).astype(np.float32)
        stale = resize_area(self._stale(), _CELLS)
        weights = pixel_weights(frame, with_rims=self.learns_rims)
        if step:
            weights[(ids > 0) & (np.bincount(ids.ravel()) < _LARGE_AREA_PX)[ids]] *= _MOVING_RECALL_WEIGHT
        return self._plate.features(prior), masks, weights, stale, boxes

    def advance(self, probability: Float[np.ndarray, "H W"], stale: Float[np.ndarray, "h w"]) -> None:
        """Update the background model with the network's output for the last sample."""
        self._update(probability, resize_linear(stale, SIZE), self.stride / self._scene.frame_rate)

    def _observe(self, frame: SceneFrame) -> None:
        self._frame = frame
        self._plate.observe(frame.image)
        self._covered = _covered(frame)

    def _stale(self) -> Float[np.ndarray, "H W"]:
        return np.asarray(np.clip(4 * self._ghosts - 0.5, 0, 1) * ~self._covered)

    def _update(self, probability: Float[np.ndarray, "H W"], stale: Float[np.ndarray, "H W"], seconds: float) -> None:
        self._ghosts += self._plate.update(probability, stale, seconds) * (self._covered - self._ghosts)


class DisturbedEpisode(Episode):
    """An episode whose background model at times gets wrong masks in place of the network's."""

    def __init__(self, scene: Playable, rng: np.random.Generator, **chances: float) -> None:
        super().__init__(scene, rng, **chances)
        self._disturb = Disturbances(rng)

    def advance(self, probability: Float[np.ndarray, "H W"], stale: Float[np.ndarray, "h w"]) -> None:
        """Update the background model with the disturbed output."""
        super().advance(self._disturb(probability), stale)


def pixel_weights(frame: SceneFrame, *, with_rims: bool = False) -> Float[np.ndarray, "H W"]:
    """Return how much each pixel counts in the loss.

    A false speck or a missed small figure costs little IoU but is a whole wrong object. So particles, small figures and
    the background far from any object count more. The rim of a pseudo-label and its dark lower edge do not count: there
    the teacher includes background and shadow, and a student that imitates it grows its masks further. They do
    count ``with_rims``, for fine-tuning, where the background beside them would otherwise erode small objects.
    """
    is_near = cv2.dilate(frame.ids, _NEAR) > 0
    weights = np.where(is_near, np.float32(1), np.float32(_ISOLATED_WEIGHT))
    weights[frame.particles & ~is_near] = _PARTICLE_WEIGHT
    areas = np.bincount(frame.ids.ravel(), minlength=FILMED + 1)
    limit = _MAX_CROWD_WEIGHT if np.count_nonzero(areas) > _CROWD else _MAX_SMALL_WEIGHT
    by_id = np.clip(_SMALL_AREA_PX / np.maximum(areas, 1), 1, limit).astype(np.float32)
    by_id[0] = 1
    weights *= by_id[frame.ids]
    if not with_rims and (filmed := frame.ids == FILMED).any():
        reach = _CONTACT_SHADOW_PX
        padded = np.pad(filmed, ((reach, reach), (0, 0)), "edge")
        is_shadow = padded[: -2 * reach] & ~padded[2 * reach :] & (frame.image[..., 1] < _DARK_LEVEL)
        weights[filmed & (is_shadow | ~mask_core(filmed))] = 0
    return weights


def _covered(frame: SceneFrame) -> Bool[np.ndarray, "H W"]:
    return (frame.ids > 0) | frame.shadows


def play_frame(network: ForegroundNetwork, episodes: Sequence[Episode], *, as_mosaics: bool = False) -> LossTerms:
    """Return the loss on the next frame of each episode, and advance them.

    With ``as_mosaics``, four frames form one image, so that the network learns not to rely on a nearby border.
    """
    found, targets = _played(network, next(network.parameters()).device, episodes, as_mosaics=as_mosaics)
    return foreground_loss(Foreground(*found), *targets)


def _played(
    forward: Callable[[torch.Tensor], Sequence[torch.Tensor]],
    device: torch.device,
    episodes: Sequence[Episode],
    *,
    as_mosaics: bool,
) -> tuple[Sequence[torch.Tensor], list[torch.Tensor]]:
    """Return a network's outputs and their targets, and advance the episodes with the first two outputs."""
    samples = zip(*(episode.sample() for episode in episodes), strict=True)
    features, *targets = (torch.from_numpy(np.stack(each)).to(device) for each in samples)
    if as_mosaics:
        tiled = forward(features.unflatten(0, (-1, 2, 2)).transpose(2, 3).flatten(3, 4).flatten(1, 2))
        found: Sequence[torch.Tensor] = [_untiled(each) for each in tiled]
    else:
        found = forward(features)
    outputs = (each.detach().float().sigmoid().cpu().numpy() for each in found[:2])
    for episode, probability, stale in zip(episodes, *outputs, strict=True):
        episode.advance(probability, stale)
    return found, targets


def _untiled(mosaics: Float[torch.Tensor, "n *c H W"]) -> Float[torch.Tensor, "b *c h w"]:
    return mosaics.unflatten(-1, (2, -1)).unflatten(-3, (2, -1)).movedim((-4, -2), (1, 2)).flatten(0, 2)


class _PriorSimulation:
    """The true masks with the errors of the other cues: missed objects, shadows, blurred edges and false regions."""

    def __init__(self, scene: Playable, rng: np.random.Generator) -> None:
        self._rng = rng
        recall = rng.choice([0.0, 0.6, 1.0], p=(0.15, 0.25, 0.6))
        sizes = np.full(FILMED + 1, 30.0)
        sizes[1 : len(scene.sizes_px) + 1] = scene.sizes_px
        self.found = (rng.random(FILMED + 1) < recall * np.minimum(1, sizes / 30)) & (np.arange(FILMED + 1) > 0)
        self._blur_px = rng.uniform(1.5, 5)
        self._level = rng.uniform(0.2, 0.55)
        self._with_shadows = rng.random() < 0.3
        self._false_level = rng.choice([9.0, 1.8, 1.0], p=(0.7, 0.2, 0.1))
        self._false = MovingNoise(rng, 5, 20)
        self._edges = MovingNoise(rng, 4, 20)

    def __call__(self, frame: SceneFrame, seconds: float) -> Float[np.ndarray, "H W"]:
        mask = (self.found & (self._rng.random(len(self.found)) < 0.95))[frame.ids]
        if self._with_shadows:
            mask |= frame.shadows & (cv2.dilate(mask.view(np.uint8), np.ones((21, 21))) > 0)
        soft = cv2.GaussianBlur(mask.astype(np.float32), (0, 0), self._blur_px) * (1 + 0.3 * self._edges(seconds))
        soft += np.clip(self._false(seconds) - float(self._false_level), 0, 1)
        return np.asarray(np.clip(0.5 + 2 * (soft - self._level), 0, 1) * (soft > 0.05), np.float32)
