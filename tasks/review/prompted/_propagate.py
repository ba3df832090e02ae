"""Run the tracker for one prompt of a clip under review, on frames that may be smaller than the masks."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import cv2
import numpy as np

from model.masks import Image, Mask, PackedRegion
from model.sam2 import Sam2
from tasks.review.corrections import ClipReview, Prompt, edited_frames, prompt_points, prompts_for
from tasks.review.prompted._tracker import Tracker, shot_around
from tasks.segmentation import cuts_of


def propagate_prompt(
    clip: ClipReview, prompt: Prompt, network: Sam2, image: Callable[[int], Image]
) -> Iterator[tuple[int, dict[int, PackedRegion], float]]:
    """Yield each keyframe, the new masks of the frames that lead up to it, and the progress in 0..1.

    Other objects keep their pixels, unless the user has clicked on them to move pixels to this object.
    """
    earlier, (height, width, _) = clip.before(prompt), image(prompt.frame).shape
    earlier_prompts = prompts_for(prompt.object, earlier)
    claims = [each for each in (*earlier_prompts, prompt) if each.frame == prompt.frame or not prompt.merges]
    editable = list({0, prompt.object, *(int(clip.ids(each.frame, each)[each.y, each.x]) for each in claims)})
    tracker = Tracker(
        network=network,
        image=image,
        original=lambda frame: _resize(clip.ids(frame, prompt) == prompt.object, (height, width)),
        earlier_clicks={
            frame: {(x * width // clip.size[1], y * height // clip.size[0]): label for (x, y), label in points.items()}
            for frame, points in prompt_points(prompt.object, earlier).items()
        },
        earlier_keyframes=clip.keyframes(earlier_prompts),
        locked=edited_frames(earlier)["confirmed_frames"],
    )

    def region_of(frame: int, mask: Mask) -> PackedRegion | None:
        return PackedRegion.of(_resize(mask, clip.size) & np.isin(clip.ids(frame, prompt), editable, kind="sort"))

    shot = shot_around(prompt.frame, clip.num_frames, cuts_of(clip.folder), image)
    prompted = _resize(clip.edit_mask(prompt), (height, width))
    for keyframe, masks, progress in tracker.track(prompt.frame, prompted, shot):
        yield keyframe, {frame: region for frame, mask in masks.items() if (region := region_of(frame, mask))}, progress


def _resize(mask: Mask, size: tuple[int, int]) -> Mask:
    return mask if mask.shape == size else cv2.resize(mask.view(np.uint8) * np.uint8(255), size[::-1]) > 127
