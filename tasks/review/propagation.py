"""Propagates an edit from its frame to the others: a prompt with SAM 2, any other edit by optical flow.

SAM 2 takes about half a second per frame on two cores, so it runs only on keyframes, in an ROI around the object.
Optical flow fills in the frames between them. Each further click picks different keyframes, so clicks add up.
Tracking in whole frames instead of an ROI lowered J by 2, and an ROI of 320 instead of 448 px by 1.8.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from itertools import zip_longest

import cv2
import numpy as np

from model.masks.propagation import Keyframe, interpolate_mask, propagate_mask, update_keyframe
from model.masks.regions import PackedRegion
from model.masks.resize import resize_area, resize_linear
from model.masks.roi import padded_roi
from model.masks.shapes import Ids, Image, Mask, Pixel, area, component_at, inner_distance, iou, select_components
from model.sam2.embedding import Embedding, PromptedTrack
from model.sam2.network import Memory, Sam2
from model.threads import mapped
from tasks.review.clip import ClipReview
from tasks.review.corrections import Prompt, edited_frames, prompt_points, prompts_for
from tasks.segmentation.results.finished import cuts_of

_NUM_KEYFRAMES = 10  # in a short shot
_MAX_KEYFRAME_GAP = 10  # frames, in a long shot
_MAX_MISSES = 8  # after this many keyframes without the object, only frames in which it has a mask are searched

# vote of a frame's original mask, before and after an earlier click
_PREDICTED_WEIGHT = 0.1
_REFINED_WEIGHT = 0.2

_REFINED_LOGIT = 1.0  # keeps the result of earlier clicks wherever SAM 2 is uncertain
_THIN_DEPTH = 0.05  # of the ROI's side; no pixel of a rope or a stick lies deeper inside its mask
_CUT_DIFFERENCE = 12  # mean absolute difference, in grey levels, above which a chunk boundary is a cut

# of strokes and label-free clicks
_SOURCE_INTERVAL = 4  # frames warped from the same source: warping frame by frame would round slow motion to zero
_MIN_SNAP_OVERLAP = 0.5
_MIN_AREA_FRACTION = 0.2  # of the edited region; below this it counts as lost


def choose_keyframes(start: int, end: int, gap: float, avoid: Collection[int], required: Collection[int]) -> list[int]:
    """Return keyframes after ``start`` up to ``end``, in either direction, about ``gap`` frames apart.

    They lie as far as possible from the frames in ``avoid``, and include the frames in ``required`` that are in range.
    """
    low, high = sorted((start, end))
    chosen = {end, *(frame for frame in required if low < frame < high)}
    evenly_spaced = np.linspace(start, end, 1 + round((high - low) / gap)).round().astype(int)[1:-1].tolist()
    shifts = sorted(range(-int(gap / 2), math.ceil(gap / 2)), key=abs)
    for frame in evenly_spaced:
        near = [frame + shift for shift in shifts if low < frame + shift < high]
        if chosen.isdisjoint(near):
            chosen.add(max(near, key=lambda at: _distance(at, avoid), default=end))
    return sorted(chosen - {start}, reverse=end < start)


def shot_around(frame: int, num_frames: int, chunk_starts: Collection[int], image: Callable[[int], Image]) -> range:
    """Return the shot that contains a frame. Chunks start at cuts, but also inside long shots."""

    def is_cut(first: int) -> bool:
        pair = (resize_area(image(at), (18, 32)) for at in (first - 1, first))
        return bool(cv2.absdiff(*pair).mean() > _CUT_DIFFERENCE)

    start = next((at for at in sorted(chunk_starts, reverse=True) if at <= frame and is_cut(at)), 0)
    return range(start, next((at for at in sorted(chunk_starts) if at > frame and is_cut(at)), num_frames))


@dataclass(frozen=True, kw_only=True, eq=False)
class ObjectTracker:
    """Tracks one object.

    Attributes:
        image: Returns a frame.
        original: Returns the object's mask in a frame before the click.
        earlier_clicks: The object's earlier prompts, as ``{frame: {point: is positive}}``.
        earlier_keyframes: The keyframes of those prompts.
        locked: Frames whose masks the user has confirmed; they serve as keyframes.
    """

    network: Sam2
    image: Callable[[int], Image]
    original: Callable[[int], Mask]
    earlier_clicks: Mapping[int, Mapping[Pixel, bool]]
    earlier_keyframes: Collection[int]
    locked: Collection[int]

    def track(self, frame: int, mask: Mask, shot: range) -> Iterator[tuple[int, dict[int, Mask], float]]:
        """Yield each keyframe, the masks of the frames that lead up to it, and the progress; nearest frames first."""
        start = Keyframe(frame, self.image(frame), mask, self.original(frame))
        prompted = Embedding.of(self.network, start.image, padded_roi(mask)).encode_memory(mask)
        gap = min(max(1, len(shot) / _NUM_KEYFRAMES), _MAX_KEYFRAME_GAP)
        directions = [
            choose_keyframes(frame, end, gap, self.earlier_keyframes, self.locked) for end in (shot[-1], shot[0])
        ]
        alternating = zip_longest(*(self._track_keyframes(start, prompted, frames) for frames in directions))
        for count, (first, last) in enumerate((pair for both in alternating for pair in both if pair), 1):
            yield last.frame, self._interpolate(first, last), count / sum(map(len, directions))

    def _track_keyframes(
        self, last: Keyframe, prompted: Memory, frames: list[int]
    ) -> Iterator[tuple[Keyframe, Keyframe]]:
        """Segment the keyframes in one direction, and yield consecutive pairs."""
        is_thin = bool(inner_distance(last.mask).max() < _THIN_DEPTH * padded_roi(last.mask).area ** 0.5)
        track = PromptedTrack(prompted=prompted, mask=last.mask, is_thin=is_thin)
        for frame in frames:
            image = self.image(frame)
            original = self.original(frame)
            mask = original
            track.misses += 1
            if track.misses <= _MAX_MISSES or original.any():
                expected = propagate_mask(track.mask, last.image, image) | track.mask if track.misses == 1 else original
                expected = expected | self._related_components(frame, original, expected)
                embedding, found = self._search(frame, image, expected, original, track)
                if frame in self.locked:
                    found = original
                elif found is not None:
                    found = _respect_clicks(found, original, self.earlier_clicks.get(frame, {}))
                if found is not None and found.any():
                    track.recent = [] if frame == frames[-1] else [embedding.encode_memory(found)]
                    track.mask = found
                    track.misses = 0
                    mask = found | _unrelated_components(original, found)
            yield last, (last := Keyframe(frame, image, mask, original))

    def _related_components(self, frame: int, original: Mask, expected: Mask) -> Mask:
        """Return the components that the ROI has to cover; for a refined mask also those behind an occluder."""
        if is_refined(frame, self.earlier_keyframes):
            return original & ~_unrelated_components(original, expected)
        return select_components(original, expected, lambda size, overlap: overlap > 0)

    def _search(
        self, frame: int, image: Image, expected: Mask, original: Mask, track: PromptedTrack
    ) -> tuple[Embedding, Mask | None]:
        """Search where the object is expected, then in a wider ROI if it is absent or truncated there."""
        logit = _REFINED_LOGIT if is_refined(frame, self.earlier_keyframes) and original.any() else 0.0
        embedding = Embedding.of(self.network, image, padded_roi(expected, 0.3))
        found = embedding.find_mask(track, original, logit)
        if embedding.roi.area < expected.size and (found is None or embedding.roi.truncates(found)):
            wider = padded_roi(expected, 3.0) if found is None else padded_roi(found, 1.0)
            embedding = Embedding.of(self.network, image, wider)
            found = embedding.find_mask(track, original, logit)
        return embedding, found

    def _interpolate(self, first: Keyframe, last: Keyframe) -> dict[int, Mask]:
        """Return the masks after ``first`` up to ``last``, also using earlier clicks' keyframes between the two."""
        if all(np.array_equal(key.mask, key.original) for key in (first, last)):
            return {}
        frames = range(last.frame, first.frame, 1 if last.frame < first.frame else -1)

        def earlier_keyframe(frame: int) -> Keyframe:
            image = self.image(frame)
            original = self.original(frame)
            mask = update_keyframe((first, last), frame, image, original)
            return Keyframe(frame, image, _respect_clicks(mask, original, self.earlier_clicks.get(frame, {})), original)

        earlier = mapped(earlier_keyframe, (frame for frame in frames[1:] if frame in self.earlier_keyframes), 2)
        keys = {key.frame: key for key in (first, *earlier, last)}

        def mask_of(frame: int) -> Mask:
            if frame in keys:
                return keys[frame].mask
            neighbours = keys[max(at for at in keys if at < frame)], keys[min(at for at in keys if at > frame)]
            weight = _REFINED_WEIGHT if is_refined(frame, self.earlier_keyframes) else _PREDICTED_WEIGHT
            return interpolate_mask(neighbours, frame, self.image(frame), self.original(frame), weight)

        return dict(zip(frames, mapped(mask_of, frames, 2), strict=True))


def is_refined(frame: int, keyframes: Collection[int]) -> bool:
    """Return whether the earlier clicks that have these keyframes were propagated to a frame."""
    return _distance(frame, keyframes) <= _MAX_KEYFRAME_GAP


def _respect_clicks(mask: Mask, original: Mask, clicks: Mapping[Pixel, bool]) -> Mask:
    """Revert the changes to a mask that contradict earlier clicks in its frame."""
    for point, label in clicks.items():
        if mask[point[::-1]] != label:
            mask = mask ^ component_at(mask ^ original, point)
    return mask


def _unrelated_components(original: Mask, tracked: Mask) -> Mask:
    """Return large components that the tracked mask does not overlap: other objects that share its id, which stay."""
    return select_components(original, tracked, lambda size, overlap: (overlap == 0) & (2 * size > area(tracked)))


def _distance(frame: int, others: Collection[int]) -> float:
    return min((abs(frame - other) for other in others), default=math.inf)


def propagate_prompt(
    clip: ClipReview, prompt: Prompt, network: Sam2, image: Callable[[int], Image]
) -> Iterator[tuple[int, dict[int, PackedRegion], float]]:
    """Yield each keyframe, the new masks of the frames that lead up to it, and the progress in 0..1.

    ``image`` may return frames that are smaller than the masks.
    Other objects keep their pixels, unless the user has clicked on them to move pixels to this object.
    """
    earlier = clip.before(prompt)
    height, width, _ = image(prompt.frame).shape
    earlier_prompts = prompts_for(prompt.object, earlier)
    claims = [each for each in (*earlier_prompts, prompt) if each.frame == prompt.frame or not prompt.merges]
    editable = list({0, prompt.object, *(int(clip.ids(each.frame, each)[each.y, each.x]) for each in claims)})
    tracker = ObjectTracker(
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
    return mask if mask.shape == size else resize_linear(mask.view(np.uint8) * np.uint8(255), size) > 127


def propagate_edit(
    read: Callable[[int], Image],
    num_frames: int,
    frame: int,
    region: Mask,
    target: int,
    ids: Callable[[int], Ids],
    locked: Collection[int] = (),
) -> Iterator[tuple[int, Mask]]:
    """Warp a stroke or a label-free click both ways until it is lost; yield each frame with the pixels that change.

    Args:
        read: Returns a frame at the size of the masks.
        num_frames: The length of the clip.
        frame: The edited frame.
        region: The pixels that the user assigned to ``target`` there.
        target: An object id, or 0 for the background.
        ids: Returns the id map of a frame before this edit.
        locked: Frames at which propagation stops.
    """
    min_area = _MIN_AREA_FRACTION * area(region)
    for direction in (range(frame + 1, num_frames), range(frame - 1, -1, -1)):
        source = read(frame)
        source_mask = region
        for other in direction:
            image = read(other)
            mask = propagate_mask(source_mask, source, image)
            if other in locked or area(mask) <= min_area:
                break
            current = ids(other)
            if not target:  # snap an erasure to predicted components, whose boundaries beat those of the warped mask
                whole = select_components(current > 0, mask, lambda size, overlap: overlap > _MIN_SNAP_OVERLAP * size)
                mask = whole if iou(whole, mask) > _MIN_SNAP_OVERLAP else mask
            if (other - frame) % _SOURCE_INTERVAL == 0:
                source = image
                source_mask = mask
            yield other, mask & (current != target)
