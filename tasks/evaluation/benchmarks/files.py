"""Lists the folders of a benchmark, and pairs masks with frames."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import PurePosixPath

from tasks.base.errors import DatasetError
from tasks.evaluation.benchmarks.types import BenchmarkSequence, MaskFiles
from tasks.footage.files import base_name, list_folder
from tasks.footage.search import FootageItem
from tasks.storage.filesystems import fsspec_view

_SHOWN = 8  # names in a message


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
