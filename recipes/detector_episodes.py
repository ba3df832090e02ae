"""Episodes for ``DetectorNetwork``, with targets for centres and boxes. Some start from a clip's median."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.losses.instances import NUM_TARGETS, cell_ids, instance_loss, instance_targets
from model.networks.foreground_network import CELL_PX, DetectorNetwork, Foreground, instances_in
from model.types import LossTerms
from model.video.background import estimate_background
from model.video.plate import RunningPlate
from recipes.cameras.recording import Replay
from recipes.cameras.scene import FILMED
from recipes.episodes import _CELLS, DisturbedEpisode, _covered, _played
from recipes.foreground_loss import foreground_loss

_HINDSIGHT_FRACTION = 0.4  # of the static scenes without a past
_MISTAKEN_FRACTION = 0.7  # of those
_NUM_SAMPLES = 9
_INSTANCE_WEIGHT = 0.3
_GHOST_WEIGHT = 2.0  # of a ghost that the last mask covers; with less, a trail sustains itself
_EXCLUSION = np.ones((5, 5), np.uint8)
_NEIGHBOURS = np.ones((3, 3), np.uint8)


class DetectorEpisode(DisturbedEpisode):
    """Starts as a stream does, with or without a past, or as the default pipeline's second run does, in hindsight."""

    def __init__(self, scene: Replay, rng: np.random.Generator, strides: Sequence[int] = (1, 1, 1, 2)) -> None:
        self._has_hindsight = not (scene.is_moving or scene.has_past) and rng.random() < _HINDSIGHT_FRACTION
        with_prior = 0.4 if self._has_hindsight or scene.is_moving else 0.1
        super().__init__(scene, rng, with_past=float(scene.has_past), with_prior=with_prior)
        self.stride = int(rng.choice(strides))
        if self._has_hindsight:
            self._start_from_median(rng)

    def _start_from_median(self, rng: np.random.Generator) -> None:
        """The first run has found some of the objects, and the median absorbs those of the others that are slow.

        It has also found scenery. Without such errors, the network would confirm whatever the plate leaves out.
        """
        frames = [self._scene.frame(round(t)) for t in np.linspace(0, self._scene.num_frames - 1, _NUM_SAMPLES)]
        is_found = (rng.random(FILMED + 1) < rng.choice([0.3, 0.8, 1.0, 1.0])) & (np.arange(FILMED + 1) > 0)
        is_found[frames[-1].ids[frames[-1].is_waiting]] = False
        images = np.stack([each.image for each in frames])
        excluded = np.stack([cv2.dilate(is_found[each.ids].view(np.uint8), _EXCLUSION) > 0 for each in frames])
        if rng.random() < _MISTAKEN_FRACTION:
            excluded |= _false_regions(rng, images, np.any([each.ids for each in frames], 0))
            excluded |= np.stack([each.particles for each in frames])
        background = estimate_background(images, excluded)
        self._plate = RunningPlate(background.plate)
        nothing = np.zeros_like(self._ghosts)
        self._plate.update(nothing, nothing, 1.0)
        self._plate.settle(zip(images, excluded, strict=True), background.support)
        self._plate.resume_at(images[0])
        is_used = ~excluded | (background.support == 0)
        is_covered = np.stack([_covered(each) for each in frames])
        self._ghosts = (2 * (is_covered & is_used).sum(0) > is_used.sum(0)).astype(np.float32)
        self._will_move = np.ones(FILMED + 1, bool)
        self._will_move[frames[-1].ids[frames[-1].is_waiting]] = False
        self._index = -self.stride

    def sample(self) -> tuple[Float[np.ndarray, ...], ...]:
        """Add the targets of ``instance_loss`` to those of ``Episode``."""
        previous = self._plate.probability > 0.3
        features, masks, weights, stale, boxes = super().sample()
        frame = self._frame
        weights[previous & (self._stale() > 0.5)] *= _GHOST_WEIGHT
        if self._has_hindsight:  # the plate may or may not show an object that moves later
            is_early = frame.is_waiting & self._will_move[frame.ids]
            weights[is_early & (masks == 0)] = 0
        assert frame.is_unclear is not None
        weights[frame.is_unclear] = 0  # a label on what no frame shows would teach the network to guess
        if frame.boxes is None:
            return features, masks, weights, stale, boxes, np.zeros((NUM_TARGETS, *_CELLS), np.float32)
        ids = cell_ids(frame.ids * (masks > 0))
        is_scored = cv2.dilate(cell_ids(((masks > 0) | previous).view(np.uint8)), _NEIGHBOURS) > 0
        is_scored &= cell_ids(frame.is_unclear.view(np.uint8)) == 0
        is_scored &= cv2.dilate((ids == FILMED).view(np.uint8), _EXCLUSION) == 0
        targets = instance_targets(ids * (ids != FILMED), is_scored, frame.boxes / CELL_PX)
        return features, masks, weights, stale, boxes, targets


def _false_regions(
    rng: np.random.Generator, images: UInt8[np.ndarray, "n H W 3"], is_object: Bool[np.ndarray, "H W"]
) -> Bool[np.ndarray, "n H W"]:
    """Return ellipses that last for most samples, mostly where the background changes or has edges."""
    grey = images[..., 1].astype(np.float32)
    salience = np.square(grey.std(0, dtype=float) + 0.1 * np.abs(cv2.Laplacian(grey[0], -1))) * ~is_object + 1e-3
    regions = np.zeros(grey.shape, np.uint8)
    for place in rng.choice(salience.size, rng.integers(1, 9), p=salience.ravel() / salience.sum()):
        centre = divmod(int(place), salience.shape[1])[::-1]
        radii_px = np.exp(rng.uniform(1, 2.8) + rng.normal(0, 0.3, 2)).astype(int).tolist()
        for sample in range(len(regions) - rng.choice([0, 0, 1, 3])):
            cv2.ellipse(regions[sample], centre, radii_px, 0, 0, 360, (1,), -1)
    return regions > 0


def detector_loss(network: DetectorNetwork, episodes: Sequence[DetectorEpisode], *, as_mosaics: bool) -> LossTerms:
    """Return the loss on the next frame of each episode, and advance them; see ``play_frame``."""
    device = network.detector_head.weight.device
    (*found, cells), (*targets, wanted) = _played(network.detect, device, episodes, as_mosaics=as_mosaics)
    pixels = foreground_loss(Foreground(*found), *targets)
    cells, wanted = (each.transpose(0, 1).flatten(1, 2) for each in (cells, wanted))  # one frame below the other
    objects = instance_loss(instances_in(cells), wanted)
    return LossTerms(total=pixels.total + _INSTANCE_WEIGHT * objects.total, parts={**pixels.parts, **objects.parts})
