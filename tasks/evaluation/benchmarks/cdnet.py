"""CDnet 2014 (Wang et al., CVPR Workshops 2014): change detection in videos that are grouped into categories.

Annotations have five labels: 0 static, 50 shadow, 85 outside the ROI, 170 unknown (around objects) and 255 motion.
Shadows count as background. Pixels labelled 85 or 170, and those that are black in ``ROI.bmp``, are not scored.
``temporalROI.txt`` holds the numbers of the first and the last scored frame; all frames are segmented.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import DatasetError
from tasks.decoding.images import load_picture
from tasks.evaluation.benchmarks.files import (
    is_folder,
    last_number,
    require_folder,
    require_size,
    shortened,
    stem,
    subfolders,
)
from tasks.evaluation.benchmarks.types import BenchmarkFamily, BenchmarkSequence, MaskFiles
from tasks.footage.files import list_folder
from tasks.footage.search import FootageItem
from tasks.storage.location import location

_LAYOUT = "<category>/<video>/ with input/in000001.jpg, groundtruth/gt000001.png, temporalROI.txt and ROI.bmp"
_OUTSIDE = 85
_UNKNOWN = 170
_MOTION = 255


def _grey(data: bytes, name: str) -> NDArray[np.uint8]:
    return np.asarray(load_picture(data, name, formats=("PNG", "BMP")).convert("L"))


def _decode_motion(data: bytes, name: str) -> NDArray[np.bool_]:
    return np.isin(_grey(data, name), _MOTION)


class _IgnoredPixels(MaskFiles):
    """The pixels of a frame that are not scored. The addresses are its annotation and, if there is one, ``ROI.bmp``."""

    def read(self) -> NDArray[np.bool_]:
        labels, *rois = (_grey(location(address).read_bytes(), address) for address in self.addresses)
        ignored = np.isin(labels, (_OUTSIDE, _UNKNOWN))
        for roi in rois:
            cropped = roi[: labels.shape[0], : labels.shape[1]]  # an oversized ROI is cropped, as in LITIV's reader
            require_size(self.addresses[1], cropped.shape, labels.shape)
            ignored |= cropped == 0
        return ignored


def _read(root: str) -> dict[str, BenchmarkSequence]:
    root = f"{root}/dataset" if is_folder(f"{root}/dataset") else require_folder(root, _LAYOUT)
    sequences: dict[str, BenchmarkSequence] = {}
    for category, videos in subfolders(root).items():
        for name, folder in subfolders(videos).items():
            if not is_folder(f"{folder}/input"):
                continue
            if name in sequences:
                raise DatasetError(f"{folder}: {sequences[name].category} has a video {name} too; rename one of them")
            sequences[name] = _video(category, name, folder)
    if not sequences:
        raise DatasetError(f"no videos in {root}; expected {_LAYOUT} below the root")
    return sequences


def _video(category: str, name: str, folder: str) -> BenchmarkSequence:
    frames = [last_number(stem(frame)) for frame in list_folder(f"{folder}/input").images]
    images = list_folder(require_folder(f"{folder}/groundtruth", _LAYOUT)).images
    masks = {last_number(stem(mask)): mask for mask in images}
    scored = _temporal_roi(folder, len(frames))
    if missing := sorted(set(scored) - (set(frames) & set(masks))):
        raise DatasetError(
            f"{folder}: frames {shortened(missing)} are within temporalROI.txt but not in both input and groundtruth; "
            "copy what is missing"
        )
    roi = f"{folder}/ROI.bmp"
    rois = (roi,) if location(roi).exists() else ()

    def annotation(mask: str) -> MaskFiles:
        return MaskFiles(addresses=(mask,), decode=_decode_motion, ignored=_IgnoredPixels(addresses=(mask, *rois)))

    return BenchmarkSequence(
        name=name,
        footage=FootageItem(uri=f"{folder}/input", clip=name, kind="frames"),
        annotations=tuple(annotation(masks[number]) if number in scored else None for number in frames),
        category=category,
    )


def _temporal_roi(folder: str, num_frames: int) -> range:
    """Return the numbers of the scored frames, which count from 1."""
    file = location(f"{folder}/temporalROI.txt")
    words = file.read_bytes().split() if file.exists() else []
    if len(words) != 2 or not all(map(bytes.isdigit, words)) or not 0 <= int(words[1]) - int(words[0]) < num_frames:
        raise DatasetError(
            f"{file.uri} is missing or does not fit the {num_frames} frames in input; expected the numbers of the "
            "first and the last scored frame, such as 470 1700"
        )
    return range(int(words[0]), int(words[1]) + 1)


CDNET = BenchmarkFamily(read=_read, headline_protocol="rcf")
"""Many frames show no object, so J uses the protocol that skips frames in which mask and annotation are both empty."""
