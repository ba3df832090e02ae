"""Learns the kinds of objects from the class names in a dataset's labels."""

from __future__ import annotations

import logging
from collections import defaultdict
from itertools import islice

import numpy as np

from model.masks.shapes import Image
from model.video.kinds import MAX_CROPS, MAX_KINDS, KindPrototypes, crop_around, embed_tracks, packed_vectors
from tasks.base.errors import DatasetError
from tasks.base.settings import Settings
from tasks.dataset.annotations import AnnotatedFrame, Annotation, boxes_px, by_excerpt, read_annotations
from tasks.dataset.frames import FrameReader
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.dataset.windows import spread
from tasks.weights.features import load_dinov2

logger = logging.getLogger(__name__)

_MAX_TRACKS = 48  # of a kind
_SIDE_PX = 112
_CROWD_SIDE_PX = 42  # takes a sixth of the time, and the objects of a crowd are hardly larger
_CROWD = 12  # objects per frame

_View = tuple[AnnotatedFrame, Annotation]


def learn_kinds(dataset: DatasetSnapshot, device: str = "cpu") -> KindPrototypes | None:
    """Return the mean embedding of each kind's tracks; None if no object has a kind, or DINOv2 is switched off.

    Raises DatasetError for more than ``MAX_KINDS`` kinds.
    """
    frames = read_annotations(dataset)
    views = [(frame, each) for frame in frames for each in frame.objects if not each.is_ignored]
    tracks = defaultdict[str, dict[object, list[_View]]](dict)
    for number, (frame, each) in enumerate(views):
        track = number if each.track is None else (frame.excerpt.video_id, each.track)
        if each.kind:
            tracks[each.kind].setdefault(track, []).append((frame, each))
    if not (tracks and dataset.labels_content):
        return None
    if len(tracks) > MAX_KINDS:
        examples = ", ".join(islice(tracks, 5))
        raise DatasetError(f"the labels name {len(tracks)} kinds, such as {examples}: expected at most {MAX_KINDS}")
    if Settings().features == "none":
        logger.warning("the model gets no kinds, because GWM_FEATURES=none turns off DINOv2, which tells them apart")
        return None
    side_px = _CROWD_SIDE_PX if len(views) > _CROWD * len(frames) else _SIDE_PX
    windows = {frame.key: window for window, own in by_excerpt(dataset.uri, frames).items() for frame in own}

    def crop(frame: AnnotatedFrame, each: Annotation) -> Image:
        window = windows[frame.key]
        pixels = FrameReader.of_clip(window.dataset, window.clip).read_image(0, frame.index)
        image = np.ascontiguousarray(pixels.permute(1, 2, 0).numpy())
        return crop_around(image, boxes_px([each], image.shape)[0], side_px)

    names = tuple(sorted(tracks))
    chosen = (spread(list(tracks[name].values()), _MAX_TRACKS) for name in names)
    crops = ([[crop(*view) for view in spread(track, MAX_CROPS)] for track in own] for own in chosen)
    return KindPrototypes(
        names=names,
        vectors=packed_vectors(embed_tracks(load_dinov2(device), own) for own in crops),
        side_px=side_px,
        labels=dataset.labels_content,
        num_frames=len({frame.key for frame, each in views if each.kind}),
        names_all=all(each.kind for _, each in views),
    )
