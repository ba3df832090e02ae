"""Lists the folders of a benchmark, pairs masks with frames, and validates them before anything is segmented."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from contextlib import closing
from pathlib import PurePosixPath

import numpy as np

from model.metrics.video import PROTOCOLS, ScoredFrames, counted_scores
from tasks.base.errors import ConfigError, DatasetError, FootageError
from tasks.base.text import plural
from tasks.evaluation.benchmarks.types import Benchmark, BenchmarkSequence, MaskFiles
from tasks.footage.files import base_name, list_folder
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.footage.search import FootageItem
from tasks.storage.filesystems import fsspec_view

_SHOWN = 8  # names in a message
_INVERTED = 0.9  # fraction of the image border that is foreground, above which a mask is probably inverted


def is_folder(address: str) -> bool:
    """Whether there is a folder at a path or URI."""
    filesystem, path = fsspec_view(address)
    return bool(filesystem.isdir(path))


def require_folder(address: str, layout: str) -> str:
    """Return ``address``; raise DatasetError with the expected layout when there is no such folder."""
    if not is_folder(address):
        raise DatasetError(f"no folder {address}; expected {layout} below the root")
    return address


def subfolders(address: str) -> dict[str, str]:
    """Return the addresses of the folders in a folder by their names, in natural order."""
    return {base_name(folder): folder for folder in list_folder(address).folders}


def stem(address: str) -> str:
    """Return a file's name without its extension."""
    return PurePosixPath(base_name(address)).stem


def last_number(name: str) -> int | None:
    """Return the last integer in a name: 20 for ``camel01_0020``; None when there is none."""
    digits = re.findall(r"\d+", name)
    return int(digits[-1]) if digits else None


def paired_folders(images: str, masks: str, layout: str) -> dict[str, BenchmarkSequence]:
    """Return a sequence for each folder name that is in both ``images`` and ``masks``.

    A mask has the file name of its frame. Masks of separate objects may be in numbered subfolders.
    Raises DatasetError if a folder is missing or no name is in both.
    """
    frames = subfolders(require_folder(images, layout))
    annotated = subfolders(require_folder(masks, layout))
    found = {name: _paired_files(name, frames[name], annotated[name]) for name in frames if name in annotated}
    if not found:
        raise DatasetError(f"{images}: expected folders of frames, and folders of the same names in {masks}")
    return found


def _paired_files(name: str, frames: str, masks: str) -> BenchmarkSequence:
    objects = [folder for folder in list_folder(masks).folders if base_name(folder).isdecimal()]
    files: dict[str, tuple[str, ...]] = {}
    for mask in (mask for folder in objects or [masks] for mask in list_folder(folder).images):
        files[stem(mask)] = (*files.get(stem(mask), ()), mask)
    found = [files.get(stem(frame)) for frame in list_folder(frames).images]
    return BenchmarkSequence(
        name=name,
        footage=FootageItem(uri=frames, clip=name, kind="frames"),
        annotations=tuple(MaskFiles(addresses=addresses) if addresses else None for addresses in found),
    )


def shortened(names: Sequence[object]) -> str:
    """Join names for a message, at most eight of them."""
    rest = len(names) - _SHOWN
    return ", ".join(str(name) for name in names[:_SHOWN]) + (f" and {rest} more" if rest > 0 else "")


def missing_numbers(files: Sequence[str]) -> list[int]:
    """Return the gaps in the numbering of the file names."""
    numbers = {number for file in files if (number := last_number(stem(file))) is not None}
    return sorted(set(range(min(numbers), max(numbers) + 1)) - numbers) if numbers else []


def choose_sequences(
    benchmark: str, root: str, present: Collection[str], names: Sequence[str] | None, published: Sequence[str] = ()
) -> list[str]:
    """Return the sequences to score: ``names``, or for None those of ``published`` that are present, or else all.

    Raises ConfigError if a name is not present, or there is none.
    """
    if names is None:
        names = [name for name in published if name in present] or list(present)
    unknown = [name for name in names if name not in present]
    if unknown or not names:
        raise ConfigError(
            f"{', '.join(unknown) or 'no sequence'}: not in {benchmark} at {root}; expected some of "
            f"{shortened(sorted(present))}"
        )
    return list(dict.fromkeys(names))


def check_annotations(benchmark: Benchmark) -> tuple[str, ...]:
    """Decode every annotation and compare it with its footage.

    Returns:
        Warnings about annotations that can be scored but look wrong.

    Raises:
        FootageError: An annotation is unreadable, ambiguous or of the wrong size, or a sequence has none that counts.
    """
    empty = []
    inverted = []
    for sequence in benchmark.sequences:
        _check_frames(sequence, benchmark.family.headline_protocol)
        size = frame_size(sequence.footage)
        any_foreground = False
        borders = []
        for files in filter(None, sequence.annotations):
            mask = files.read()
            require_size(files.addresses[0], mask.shape, size)
            any_foreground |= bool(mask.any())
            borders.append(np.concatenate([mask[0], mask[-1], mask[:, 0], mask[:, -1]]).mean())
        _check_ignored(sequence)
        if not any_foreground:
            empty.append(sequence.name)
        elif min(borders) > _INVERTED:
            inverted.append(sequence.name)
    warnings = {
        "all annotations are empty": empty,
        "the foreground covers the image border; if the objects are black on white, invert the annotations": inverted,
    }
    return tuple(f"{shortened(names)}: {warning}" for warning, names in warnings.items() if names)


def frame_size(footage: FootageItem) -> tuple[int, ...]:
    """Return the rows and columns of the decoded frames."""
    with closing(BenchmarkSequence(name=footage.clip, footage=footage, annotations=()).frames()) as frames:
        return next(frames).shape[:2]


def count_frames(footage: FootageItem) -> int:
    """Return the number of frames by decoding them, since a video's header may be inexact."""
    return sum(1 for _ in iterate_frames(footage, DecodeOptions(max_side=16)))


def require_size(name: str, size: tuple[int, ...], expected: tuple[int, ...]) -> None:
    """Raise FootageError unless the annotation ``name`` has the size of its frame."""
    if size != expected:
        raise FootageError(
            "annotation_mismatch",
            f"{name} is {size[1]}x{size[0]}, its frame {expected[1]}x{expected[0]}; expected equal sizes, such as both "
            "at 480p",
        )


def _check_ignored(sequence: BenchmarkSequence) -> None:
    """Require at least one pixel that is scored."""
    if all(files.ignored and files.ignored.read().all() for files in filter(None, sequence.annotations)):
        raise FootageError(
            "annotation_mismatch",
            f"every pixel of sequence {sequence.name} is unknown or outside the ROI; name the other sequences to "
            "score them",
        )


def _check_frames(sequence: BenchmarkSequence, protocol: str) -> None:
    """Require that annotations pair up with frames, and that the headline's protocol counts at least one."""
    count = len(sequence.annotations)
    footage = sequence.footage
    num_frames = 1 if footage.kind == "image" else probe(footage).num_frames
    numbers = [index for index, files in enumerate(sequence.annotations) if files is not None]
    if not numbers:
        raise FootageError(
            "annotation_mismatch",
            f"sequence {sequence.name} has no annotated frame to score; expected masks named like its frames",
        )
    if num_frames != count and (decoded := count_frames(footage)) != count:
        raise FootageError(
            "annotation_mismatch",
            f"sequence {sequence.name} has {plural(decoded, 'frame')} and {plural(count, 'mask')}; expected one "
            "mask for each frame, since they are paired in order",
        )
    if not counted_scores([0.0] * len(numbers), protocol, ScoredFrames(numbers=numbers, num_frames=count)):
        raise FootageError(
            "too_short",
            f"sequence {sequence.name} has {plural(count, 'frame')}, {len(numbers)} of them annotated, and the "
            f"headline ({PROTOCOLS[protocol].description}) counts none; name the other sequences to score them",
        )
