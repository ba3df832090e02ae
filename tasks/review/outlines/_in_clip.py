"""Follows an outline through a clip under review, in frames that may be smaller than its masks."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import cv2
import numpy as np

from model.sam2 import Sam2
from tasks.review.corrections import ClipReview, Outline, clicks_on, frames_of, outlines_of
from tasks.review.outlines._follow import Follower, shot_around
from tasks.review.pixels import Mask, Region
from tasks.segmentation import cuts_of
from tasks.visualisation.pictures import Picture


def follow_outline(
    clip: ClipReview, done: Outline, network: Sam2, picture: Callable[[int], Picture]
) -> Iterator[tuple[int, dict[int, Region], float]]:
    """Yield a key frame, the new masks that lead to it, and the share of the work that is done.

    Other objects keep their pixels, but those that a click has taken some from.
    """
    earlier, (height, width, _) = clip.before(done), picture(done.frame).shape
    outlines = [*outlines_of(done.object, earlier), done]
    claims = [each for each in outlines if each.frame == done.frame or not done.merges]
    is_free = np.zeros(256, np.uint8)
    is_free[[0, done.object, *(clip.ids(each.frame, each)[each.y, each.x] for each in claims)]] = 1
    follower = Follower(
        network=network,
        picture=picture,
        before=lambda frame: _resized(clip.ids(frame, done) == done.object, (height, width)),
        clicks={
            frame: {(x * width // clip.size[1], y * height // clip.size[0]): is_in for (x, y), is_in in clicks.items()}
            for frame, clicks in clicks_on(done.object, earlier).items()
        },
        known=clip.key_frames(outlines[:-1]),
        confirmed=frames_of(earlier)["confirmed_frames"],
    )

    def region_of(frame: int, mask: Mask) -> Region | None:
        return Region.of(_resized(mask, clip.size) & cv2.LUT(clip.ids(frame, done), is_free).view(bool))

    shot = shot_around(done.frame, clip.num_frames, cuts_of(clip.folder), picture)
    for stretch in follower.follow(done.frame, _resized(clip.region(done), (height, width)), shot):
        found = {frame: region for frame, mask in stretch.masks.items() if (region := region_of(frame, mask))}
        yield stretch.key_frame, found, stretch.share


def _resized(mask: Mask, size: tuple[int, int]) -> Mask:
    return mask if mask.shape == size else cv2.resize(mask.view(np.uint8) * np.uint8(255), size[::-1]) > 127
