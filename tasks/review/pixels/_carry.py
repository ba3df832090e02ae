"""Masks along the optical flow, which is computed where they are and when it is needed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Float

from model.optical_flow.dis import DisEstimator
from tasks.review.pixels._shapes import Mask
from tasks.review.pixels._windows import Pixels, close_around
from tasks.visualisation.pictures import Picture

_OfKeys = Float[np.ndarray, "2 h w"]

_SIZE = (320, 320)  # in which the surroundings of a mask are compared
_GRID = np.dstack([*np.indices(_SIZE, np.float32)[::-1]])
_FLOW = DisEstimator()
_ALIKE = 8.0  # levels of 255 by which a pixel differs from where it came from, so that it is believed half as much
_SEARCHED = 1.5  # margin around a mask whose next place is not known, as in ``close_around``


@dataclass(frozen=True, eq=False)
class KeyFrame:
    """A frame in which an object was outlined. before: its mask until then."""

    frame: int
    picture: Picture
    mask: Mask
    before: Mask


def carried(mask: Mask, picture: Picture, other: Picture) -> Mask:
    """Return where the mask of a picture lies in another one, without what looks quite different there."""
    window = close_around(mask, _SEARCHED)
    origins, trust = _match(window.cut(other, size=_SIZE), window.cut(picture, size=_SIZE))
    moved = _taken(window.soft(mask, _SIZE), origins) * (trust > 0.05)
    return window.marked(moved - 0.5, mask.shape)


def between(keys: Sequence[KeyFrame], frame: int, picture: Picture, before: Mask, weight: float) -> Mask:
    """Return the mask of a frame between two key frames, by a vote of theirs and the one that it had before.

    A key frame has up to one vote: by how near it is, and how well each pixel is found there. The mask of before has
    ``weight``, but none where the key frames show that it was wrong. It decides where limbs outrun the optical flow.
    """
    return _voted(keys, frame, picture, before, lambda votes, changed: weight * (1 - 1.5 * changed.max(0)))


def amended(keys: Sequence[KeyFrame], frame: int, picture: Picture, before: Mask) -> Mask:
    """Return a mask that is as good as those of the two key frames around it, with what has changed in these.

    A change has to be in both of them, or surely found in the nearer one.
    """

    def weight(votes: _OfKeys, changed: _OfKeys) -> Pixels:
        return 1 - 2 * np.maximum((votes * changed).sum(0), changed.min(0))

    return _voted(keys, frame, picture, before, weight)


def _voted(
    keys: Sequence[KeyFrame], frame: int, picture: Picture, before: Mask, weight: Callable[[_OfKeys, _OfKeys], Pixels]
) -> Mask:
    """weight: gets the votes that the key frames have and where they changed, 0..1; returns those of ``before``."""
    first, last = keys
    window = close_around(first.mask | last.mask | first.before | last.before | before, 0.15)
    here, (votes, marked, changed) = window.cut(picture, size=_SIZE), np.empty((3, 2, *_SIZE), np.float32)
    for number, key in enumerate(keys):
        origins, trust = _match(here, window.cut(key.picture, size=_SIZE))
        votes[number] = trust * (1 - abs((key.frame - frame) / (last.frame - first.frame)))
        marked[number] = _taken(_blurred(window.soft(key.mask, _SIZE), 1), origins)
        changed[number] = _taken(_blurred(window.soft(key.mask ^ key.before, _SIZE), 3), origins)
    own = weight(votes, changed).clip(0) * (2 * window.soft(before, _SIZE) - 1)
    return window.marked((votes * (2 * marked - 1)).sum(0) + own, before.shape)


def _match(here: Picture, there: Picture) -> tuple[Float[np.ndarray, "h w 2"], Float[np.ndarray, "h w"]]:
    """Return column and row of each pixel in the other picture, and how much alike it looks there, 0..1."""
    pair = cv2.cvtColor(here, cv2.COLOR_RGB2GRAY), cv2.cvtColor(there, cv2.COLOR_RGB2GRAY)
    origins = _GRID + cv2.merge(list(_FLOW.flow([pair])[0].numpy()))
    difference = cv2.cvtColor(cv2.absdiff(_taken(there, origins), here), cv2.COLOR_RGB2GRAY).astype(np.float32)
    return origins, 1 / (1 + np.square(_blurred(difference, 2) / _ALIKE))


def _taken(values: Pixels, origins: Float[np.ndarray, "h w 2"]) -> Pixels:
    return cv2.remap(values, origins, None, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)


def _blurred(values: Pixels, pixels: float) -> Pixels:
    return cv2.GaussianBlur(values, (0, 0), pixels)
