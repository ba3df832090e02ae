"""Training data of the scripts: clips verified against a manifest, and frames with pseudo-labels."""

from __future__ import annotations

import csv
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path

import numpy as np
from jaxtyping import UInt8
from PIL import Image

from model.weights import sha256_of
from tasks.base.errors import InputError
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tasks.segmentation.objects import read_clip_ids
from tasks.segmentation.results.relink import footage_of

LabelledFrame = tuple[UInt8[np.ndarray, "H W 3"], UInt8[np.ndarray, "H W"]]
"""An RGB frame and its object ids; 0 is the background."""

_EXCERPT_FRAMES = 16
_LEFT_OUT = "left out of recipes because"  # an optional column of a manifest


def verify_clips(manifest: Path, footage: Path, limit: int | None = None) -> dict[str, str]:
    """Return file name -> SHA-256 for the first ``limit`` clips of a manifest, after checking them in ``footage``.

    Clips that the manifest marks as left out are skipped.

    Raises:
        InputError: if the manifest lists no clips, or a clip is missing or has another hash.
    """
    try:
        with manifest.open(newline="", encoding="utf-8-sig") as file:
            rows = [row for row in csv.DictReader(file, restval="") if not row.get(_LEFT_OUT)]
        clips = {row["file"]: row["sha256"] for row in rows[:limit]}
    except (OSError, KeyError, ValueError, csv.Error) as error:
        raise InputError(f"{manifest}: expected a CSV file with the columns file and sha256 ({error!r})") from error
    if not clips:
        raise InputError(f"{manifest} lists no clips: expected one row per clip, with its file and sha256")
    faults = []
    for name, expected in clips.items():
        if not (footage / name).is_file():
            faults.append(f"{name} is missing")
        elif (found := sha256_of(footage / name)) != expected:
            faults.append(f"{name} has SHA-256 {found}, expected {expected}")
    if faults:
        raise InputError(
            f"{footage} differs from {manifest} in {len(faults)} of {len(clips)} clips: {'; '.join(faults[:3])}. "
            "Give the folder of these clips with --footage, or list your own clips with --manifest"
        )
    return clips


def uses_of_clips(manifest: Path) -> dict[str, str]:
    """Return the optional column ``use`` of a verified manifest by file name; see ``read_material``."""
    with manifest.open(newline="", encoding="utf-8-sig") as file:
        return {row["file"]: row.get("use", "video cut-outs") for row in csv.DictReader(file, restval="")}


def write_excerpts(files: Sequence[str], folder: Path) -> list[str]:
    """Write the first frames of each clip into a folder of images, for scripts that need few pseudo-labels per clip."""
    excerpts = [folder / f"{number:04d}-{Path(file).stem}" for number, file in enumerate(files)]
    for file, excerpt in zip(files, excerpts, strict=True):
        if not excerpt.exists():
            (partial := excerpt.with_name(f".{excerpt.name}")).mkdir(parents=True, exist_ok=True)
            for frame in islice(iterate_frames(discover([file]).items[0]), _EXCERPT_FRAMES):
                Image.fromarray(frame.image).save(partial / f"{frame.index:05d}.jpg", quality=98)
            partial.rename(excerpt)
    return list(map(str, excerpts))


def pseudo_labelled_clips(results: Path, num_frames: int) -> Iterator[list[LabelledFrame]]:
    """Yield up to ``num_frames`` evenly spaced frames of each clip that ``gwm segment`` wrote into ``results``.

    Frames without an object are skipped.
    """
    for folder in sorted(path.parent for path in results.glob("*/result.json")):
        ids = list(read_clip_ids(folder))
        wanted = {round(index) for index in np.linspace(1, len(ids) - 2, num_frames)}
        frames = zip(iterate_frames(footage_of(folder)), ids, strict=True)
        yield [(frame.image, labels) for frame, labels in frames if frame.index in wanted and labels.any()]
