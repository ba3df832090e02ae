"""FBMS59 (Ochs, Malik and Brox, PAMI 2014): 30 test videos, of which about every 20th frame is annotated.

Layouts: as distributed (``Testset/<video>/*.jpg``, masks in ``Testset/<video>/GroundTruth``), or as Motion Grouping's
preparation writes it (``FBMS_clean/JPEGImages`` and ``Annotations``, frames renamed 00001.jpg, 00002.jpg, ...).

The original masks are binarised exactly as in CIS and Motion Grouping, not by the general annotation reader: foreground
is above 0.1 of full white (0.05 in marple7, 0.4 in marple2). Where there are .ppm files, only those without ``PROB`` in
their name count, and in them white (above 0.99) is background. All objects are merged into one mask.
"""

from __future__ import annotations

from functools import partial

import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import DatasetError, FootageError
from tasks.decoding.images import load_picture
from tasks.evaluation.benchmarks.files import (
    is_folder,
    last_number,
    paired_folders,
    require_folder,
    shortened,
    stem,
    subfolders,
)
from tasks.evaluation.benchmarks.types import BenchmarkFamily, BenchmarkSequence, MaskFiles
from tasks.footage.files import base_name, child_uri, extension, list_folder, natural_key
from tasks.footage.search import FootageItem
from tasks.storage.filesystems import fsspec_view

_LAYOUT = (
    "Testset/<video>/*.jpg with Testset/<video>/GroundTruth/*.ppm or *.pgm, or FBMS_clean/JPEGImages/<video>/*.jpg "
    "with FBMS_clean/Annotations/<video>/*.png"
)
_THRESHOLDS = {"marple7": 0.05, "marple2": 0.4}
_THRESHOLD = 0.1
_WHITE = 0.99


def decode_mask(data: bytes, name: str, *, threshold: float, white_is_background: bool) -> NDArray[np.bool_]:
    """Decode a mask as FBMS59 distributes it to bool [H, W], true for foreground.

    ``threshold`` is a fraction of full white. Raises FootageError "corrupt" or "too_large".
    """
    picture = load_picture(data, name, formats=("PPM",))
    if picture.mode not in ("L", "RGB"):
        raise FootageError("corrupt", f"{name} is of mode {picture.mode}; expected 8-bit grey or RGB")
    grey = cv2.cvtColor(np.asarray(picture.convert("RGB")), cv2.COLOR_RGB2GRAY) / 255.0
    if white_is_background:
        grey[grey > _WHITE] = 0.0
    mask: NDArray[np.bool_] = grey > threshold
    return mask


def _read(root: str) -> dict[str, BenchmarkSequence]:
    if is_folder(f"{root}/Testset"):
        parts = [f"{root}/{part}" for part in ("Testset", "Trainingset") if is_folder(f"{root}/{part}")]
        return {name: _distributed(name, folder) for part in parts for name, folder in subfolders(part).items()}
    prepared = next((folder for part in ("FBMS_clean", "FBMS_val") if is_folder(folder := f"{root}/{part}")), root)
    sequences = paired_folders(f"{prepared}/JPEGImages", f"{prepared}/Annotations", _LAYOUT)
    if all(sequence.num_annotated == len(sequence.annotations) for sequence in sequences.values()):
        raise DatasetError(
            f"{prepared} holds the annotated frames only, 20 apart, too far for optical flow; expected "
            "FBMS_clean with all frames"
        )
    return sequences


def _distributed(name: str, folder: str) -> BenchmarkSequence:
    masks = _mask_files(require_folder(f"{folder}/GroundTruth", _LAYOUT))
    decode = partial(
        decode_mask,
        threshold=_THRESHOLDS.get(name, _THRESHOLD),
        white_is_background=any(extension(mask) == ".ppm" for mask in masks.values()),
    )
    frames = tuple(list_folder(folder).images)
    placed = {place: masks[number] for number, place in _frame_indices(name, frames, list(masks)).items()}
    return BenchmarkSequence(
        name=name,
        footage=FootageItem(uri=folder, clip=name, kind="frames"),
        annotations=tuple(
            MaskFiles(addresses=(placed[place],), decode=decode) if place in placed else None
            for place in range(len(frames))
        ),
    )


def _mask_files(folder: str) -> dict[int, str]:
    """Return masks by the number of their frame: the second part of a .ppm's name, the last integer of a .pgm's."""
    filesystem, path = fsspec_view(folder)
    files = sorted((child_uri(folder, str(name)) for name in filesystem.ls(path, detail=False)), key=natural_key)
    coloured = [file for file in files if extension(file) == ".ppm"]
    masks: dict[int, str] = {}
    for file in coloured or (file for file in files if extension(file) == ".pgm"):
        if "PROB" in base_name(file):
            continue
        number = last_number(stem(file).split("_")[1] if coloured and "_" in stem(file) else stem(file))
        if number is None:
            raise DatasetError(
                f"{file}: no frame number in the name; expected such as camel01_0020_gt.ppm or cars1_10.pgm"
            )
        masks[number] = file
    return masks


def _frame_indices(name: str, frames: tuple[str, ...], numbers: list[int]) -> dict[int, int]:
    """Map the frame number of each annotation to an index into ``frames``.

    A number refers to the frame with that number in its name. If no frame's name has one of the numbers, they are
    positions counted from 1, as in Motion Grouping.
    """
    by_name = {last_number(stem(frame)): place for place, frame in enumerate(frames)}
    missing = [number for number in numbers if number not in by_name]
    if not missing:
        return {number: by_name[number] for number in numbers}
    if len(missing) < len(numbers) or not all(1 <= number <= len(frames) for number in numbers):
        raise DatasetError(
            f"fbms59, {name}: frames {shortened(missing)} are annotated but missing; there are {len(frames)} frames, "
            f"{shortened([base_name(frame) for frame in frames[:2]])}, ..."
        )
    return {number: number - 1 for number in numbers}


FBMS59 = BenchmarkFamily(
    read=_read,
    copies={
        "the test set": (  # the list that RCF publishes
            {"camel01": 6, "cars1": 3, "cars10": 4, "cars4": 6, "cars5": 4, "cats01": 9, "cats03": 6, "cats06": 18}
            | {"dogs01": 11, "dogs02": 22, "farm01": 14, "giraffes01": 17, "goats01": 15, "horses02": 13}
            | {"horses04": 41, "horses05": 23, "lion01": 9, "marple12": 8, "marple2": 11, "marple4": 5, "marple6": 21}
            | {"marple7": 16, "marple9": 8, "people03": 10, "people1": 5, "people2": 4, "rabbits02": 14}
            | {"rabbits03": 12, "rabbits04": 16, "tennis": 16}
        )
    },
    headline_protocol="gwm-frames",
)
