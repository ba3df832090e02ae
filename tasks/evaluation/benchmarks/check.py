"""Validates the annotations of a benchmark before any sequence is segmented."""

from __future__ import annotations

from contextlib import closing

import numpy as np

from model.metrics.video import PROTOCOLS, ScoredFrames, counted_scores
from tasks.base.errors import FootageError
from tasks.base.text import plural
from tasks.evaluation.benchmarks.files import shortened
from tasks.evaluation.benchmarks.types import Benchmark, BenchmarkSequence
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.footage.search import FootageItem

_INVERTED = 0.9  # fraction of the image border that is foreground, above which a mask is probably inverted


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
    if num_frames != count:  # a video's header may be inexact
        decoded = sum(1 for _ in iterate_frames(footage, DecodeOptions(max_side=16)))
        if decoded != count:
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
