"""Scores the product and its peers on each clip, or takes the scores from the cache."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from benchmarks.scoreboard import external
from benchmarks.scoreboard.cache import code_digest, digest
from benchmarks.scoreboard.clips import SETS_WITH_TRACKS, Clip
from benchmarks.scoreboard.peers import PEERS, linked_components
from benchmarks.scoreboard.product import Product, cpu_seconds, cpu_seconds_of
from benchmarks.scoreboard.scores import Scores, score
from tasks.segmentation.objects import read_clip_ids

PRODUCT = "gwm"
GSOC = "GSOC"
SETS_WITH_PEERS = (
    *("fixed-cameras", "nothing-moves", "underwater", "underwater-empty", "sky", "sky-thermal", "congestion"),
    *("mice", "robots", "microscopy", "tracks", "crowds", "long-recordings"),
)
"""Background subtraction needs a static camera."""

_SCORING = (
    *(
        f"benchmarks/scoreboard/{name}.py"
        for name in ("alterations", "clips", "external", "measure", "peers", "scores")
    ),
    *("model/metrics", "tasks/evaluation/davis17.py", "tasks/evaluation/mot.py"),
)


@dataclass(frozen=True, kw_only=True)
class Row:
    """What a method, ``PRODUCT`` or a peer, reached on a clip. ``result`` is the product's result folder."""

    set: str
    clip: str
    method: str
    num_frames: int
    cpu_seconds: float
    scores: Scores
    result: str | None


def measure(
    product: Product, clips: Sequence[Clip], *, segment: bool, peers_python: str | None = None
) -> Iterator[Row]:
    """Yield the rows of all clips. Without ``segment``, clips that the product has not segmented yet are left out.

    ``peers_python`` is the interpreter that runs GSOC and ByteTrack; without it, they are left out.
    """
    scoring = code_digest(_SCORING)
    peers = [*PEERS, GSOC] if peers_python else list(PEERS)
    for number, clip in enumerate(clips, 1):
        folder = product.folder(clip)
        if segment and not folder.exists():
            print(f"{number} of {len(clips)}: segmenting {clip.name} of {clip.set}", file=sys.stderr, flush=True)
            product.segment(clip, folder)
        if not folder.exists():
            continue
        annotations = digest(file.name.encode() + file.read_bytes() for file in clip.annotation_files())
        for method in (PRODUCT, *(peers if clip.set in SETS_WITH_PEERS else ())):
            # a peer's scores depend on the footage, whose digest is in the folder's name, and on whether ByteTrack runs
            source = str(folder) if method == PRODUCT else f"{folder.name} {bool(peers_python)}"
            file = product.cache.parent / "scores" / f"{digest([scoring, annotations, clip.set, source, method])}.json"
            if not file.exists():
                file.parent.mkdir(exist_ok=True)
                file.with_suffix(".partial").write_text(json.dumps(asdict(_score(clip, method, folder, peers_python))))
                file.with_suffix(".partial").replace(file)
            yield Row(**json.loads(file.read_text()))


def _score(clip: Clip, method: str, folder: Path, peers_python: str | None) -> Row:
    if method == PRODUCT:
        found = list(read_clip_ids(folder))
        seconds = cpu_seconds_of(folder)
    else:
        started = cpu_seconds()
        frames = clip.frames()
        masks = external.run(peers_python, "gsoc", frames) if peers_python and method == GSOC else PEERS[method](frames)
        found = list(linked_components(masks))
        seconds = cpu_seconds() - started
    scores = score(clip, found)
    if peers_python and method != PRODUCT and clip.set in SETS_WITH_TRACKS:
        scores["HOTA with ByteTrack"] = score(clip, list(external.run(peers_python, "bytetrack", found)))["HOTA"]
    return Row(
        set=clip.set,
        clip=clip.name,
        method=method,
        num_frames=len(found),
        cpu_seconds=seconds,
        scores=scores,
        result=str(folder) if method == PRODUCT else None,
    )
