"""Scores a preset or model on the annotated footage in ``../shared/data``, with the masks that ``gwm.segment`` writes.

    python -m benchmarks scoreboard --subset --json before.json      # a few clips of most sets
    python -m benchmarks scoreboard --subset --compare before.json   # after a change
    python -m benchmarks scoreboard --write-docs                     # the table of docs/results.md

It uses one thread, so that CPU times are comparable; processes with different --sets can share the cache. Results are
cached clip by clip until the predictor's code, weights or settings change, so an interrupted run resumes.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

import cv2
import torch

from benchmarks.scoreboard import tables
from benchmarks.scoreboard.cache import ROOT
from benchmarks.scoreboard.clips import SETS, SOURCES, Clip, absent_clips, find_clips
from benchmarks.scoreboard.measure import Row, measure
from benchmarks.scoreboard.product import Product
from model.memory import reuse_frame_memory
from tasks.base.errors import GwmError
from tasks.base.settings import Settings
from tests.shared import SHARED

_PAGE = ROOT / "docs/results.md"
_UNDOCUMENTED = ("fly-overs", "davis-150", "davis-train", "davis-objects")
_FLAGS = ("quick", "resting", "subject", "sam2")


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "python -m benchmarks scoreboard", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--model", help="as in gwm segment; by default the default pipeline")
    for flag in _FLAGS:
        add(f"--{flag}", action="store_true", help="as in gwm segment")
    add("--subset", action="store_true", help="only the clips of the quick subset")
    add("--sets", nargs="+", choices=SETS, default=SETS, metavar="SET", help=f"any of {', '.join(SETS)}")
    add("--cached", action="store_true", help="segment nothing, and report the sets that are complete in the cache")
    add("--cache", type=Path, default=Settings().home_path / "scoreboard", help="default: %(default)s")
    add("--peers-python", help="also score GSOC and ByteTrack with this interpreter; see scoreboard/external.py")
    add("--json", type=Path, help="write the scores of every clip to this file")
    add("--compare", type=_read_rows, metavar="JSON", help="also print the changes since that run")
    add("--write-docs", action="store_true", help="replace this preset's table in docs/results.md")
    options = parser.parse_args(arguments)
    if options.write_docs and (options.subset or options.model or options.sets != SETS):
        parser.error("--write-docs chooses the sets of a preset: leave out --subset, --sets and --model")
    if options.write_docs:
        options.sets = [name for name in SOURCES if name not in _UNDOCUMENTED]
    if options.json and (options.json.is_dir() or not options.json.parent.is_dir()):
        parser.error(f"--json {options.json}: expected a file in a folder that exists")
    return options


def _read_rows(file: str) -> list[Row]:
    try:
        return [Row(**row) for row in json.loads(Path(file).read_text())]
    except (OSError, ValueError, TypeError) as error:
        raise argparse.ArgumentTypeError(f"{file}: expected a file that --json wrote ({error})") from error


def _select_clips(options: argparse.Namespace) -> tuple[list[Clip], str]:
    """Return the requested clips that are present, and a description of the absent ones."""
    data = SHARED / "data"
    clips = [clip for clip in find_clips(data) if clip.set in options.sets]
    absent = absent_clips(clips, options.sets)
    if not clips or (absent and options.write_docs):
        sys.exit(f"{data} lacks clips ({absent}): set GWM_TEST_SHARED as docs/development.md describes")
    if options.subset and not (clips := [clip for clip in clips if clip.is_quick]):
        sys.exit(f"no clip of {', '.join(options.sets)} in {data} belongs to the subset: leave out --subset")
    return clips, absent


def main(arguments: Sequence[str] = ()) -> None:
    options = _parse(arguments)
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    reuse_frame_memory()  # as the command does
    clips, absent = _select_clips(options)
    try:
        product = Product.open(options.cache.resolve(), options.model, **{f: getattr(options, f) for f in _FLAGS})
        if options.write_docs:  # fail before the work
            tables.between_markers(_PAGE.read_text(), product.preset, "")
    except (GwmError, ValueError) as error:
        sys.exit(str(error))
    measured = measure(product, clips, segment=not options.cached, peers_python=options.peers_python)
    rows, incomplete = tables.of_complete_sets(list(measured), clips)
    missing = f"Not measured: {', '.join(f'`{name}`' for name in incomplete)}." if incomplete else ""
    text = "\n\n".join(filter(None, (tables.accuracy_table(rows), tables.alterations_table(rows), missing)))
    print(f"Preset {product.preset}{', quick subset' if options.subset else ''}\n\n{text}")
    if absent:
        print(f"\nAbsent clips: {absent}. The score of an incomplete set is not comparable with docs/results.md.")
    if videos := list(tables.videos_to_watch(rows)):
        print("\nThe worst clip of each set in tune:", *videos, sep="\n  ")
    if options.compare is not None:
        print(f"\nChanges\n\n{tables.comparison_table(options.compare, rows) or 'The runs have no clip in common.'}")
    if options.json:
        options.json.write_text(json.dumps([asdict(row) for row in rows], indent=1))
    if options.write_docs:
        _PAGE.write_text(tables.between_markers(_PAGE.read_text(), product.preset, tables.summary_table(rows)))
