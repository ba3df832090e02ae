"""Segments the frames that a dataset stores of a clip."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from tasks.compute import prefetched
from tasks.dataset import StoredClip
from tasks.dataset.frames import FrameReader
from tasks.dataset.masks import Objects
from tasks.decoding.images import resize_image, scaled_size
from tasks.footage import Frame
from tasks.segmentation.masks import MaskRefiner, divided_masks
from tasks.segmentation.motion import ClipSegmenter
from tasks.segmentation.objects import ObjectNumbers
from tasks.segmentation.pieces import FRAMES_AHEAD, THUMBNAIL_SIDE, find_pictures, segment_pieces
from tasks.segmentation.runs._options import FRAME_RATE, SegmentOptions, choose_stride


@dataclass(frozen=True, kw_only=True)
class StoredClipSegmenter:
    """Segments clips that ``reader`` has. Their frames are read three times, a few at a time."""

    reader: FrameReader
    segmenter: ClipSegmenter
    refiner: MaskRefiner | None
    options: SegmentOptions

    def segment(self, clip: StoredClip) -> Iterator[Objects]:
        """Yield the objects in each frame of a clip."""
        pictures = find_pictures(frame.image for frame in self._frames(clip, THUMBNAIL_SIDE))
        rate = self._frame_rate(clip) * pictures.distinct
        count = round(clip.num_frames * pictures.distinct)
        segmenter = self.segmenter.of_one_clip(choose_stride(count, rate, fine=self.options.fine))
        numbers = ObjectNumbers(self.options.objects, rate)
        with (
            prefetched(self._frames(clip, segmenter.largest_side), FRAMES_AHEAD) as frames,
            prefetched(self._frames(clip), FRAMES_AHEAD) as again,
        ):
            pieces = segment_pieces(frames, again, segmenter.segment_clip, pictures.copies, numbers)
            for _, _, objects in divided_masks(pieces, self.refiner):
                yield objects

    def _frames(self, clip: StoredClip, max_side: int | None = None) -> Iterator[Frame]:
        """Yield the frames, shrunk as ``iterate_frames`` would."""
        number = self.reader.number_of(clip.key)
        for index in range(clip.num_frames):
            image = np.ascontiguousarray(self.reader.read_image(number, index).permute(1, 2, 0).numpy())
            size = scaled_size(image.shape[0], image.shape[1], max_side)
            yield Frame(index=index, time_seconds=0.0, image=resize_image(image, size), source_name="")

    def _frame_rate(self, clip: StoredClip) -> float:
        number, last = self.reader.number_of(clip.key), clip.num_frames - 1
        seconds = self.reader.read_seconds(number, last) - self.reader.read_seconds(number, 0)
        return last / seconds if seconds > 0 else FRAME_RATE
