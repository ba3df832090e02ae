"""Scores the product and its peers on each clip, or takes the scores from the cache."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from benchmarks.scoreboard.cache import code_digest, digest
from benchmarks.scoreboard.clips import Clip
from benchmarks.scoreboard.peers import PEERS, linked_components
from benchmarks.scoreboard.product import Product, cpu_seconds_of
from benchmarks.scoreboard.scores import Scores, score
from tasks.segmentation.objects import read_clip_ids

PRODUCT = "gwm"
SETS_WITH_PEERS = ("fixed-cameras", "nothing-moves", "tracks", "long-recordings")  # DAVIS's cameras move

_SCORING = (
    *(f"benchmarks/scoreboard/{name}.py" for name in ("alterations", "clips", "measure", "peers", "scores")),
    *("model/metrics", "tasks/evaluation/_davis17.py", "tasks/evaluation/_mot.py"),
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


def measure(product: Product, clips: Sequence[Clip], *, segment: bool) -> Iterator[Row]:
    """Yield the rows of all clips. Without ``segment``, clips that the product has not segmented yet are left out."""
    scoring = code_digest(_SCORING)
    for number, clip in enumerate(clips, 1):
        folder = product.folder(clip)
        if segment and not folder.exists():
            print(f"{number} of {len(clips)}: segmenting {clip.name} of {clip.set}", file=sys.stderr, flush=True)
            product.segment(clip, folder)
        if not folder.exists():
            continue
        annotations = digest(file.name.encode() + file.read_bytes() for file in clip.annotation_files())
        for method in (PRODUCT, *(PEERS if clip.set in SETS_WITH_PEERS else ())):
            source = str(folder) if method == PRODUCT else folder.name  # the name has the digest of the footage
            file = product.cache.parent / "scores" / f"{digest([scoring, annotations, clip.set, source, method])}.json"
            if not file.exists():
                file.parent.mkdir(exist_ok=True)
                file.with_suffix(".partial").write_text(json.dumps(asdict(_score(clip, method, folder))))
                file.with_suffix(".partial").replace(file)
            yield Row(**json.loads(file.read_text()))


def _score(clip: Clip, method: str, folder: Path) -> Row:
    if method == PRODUCT:
        found, seconds = list(read_clip_ids(folder)), cpu_seconds_of(folder)
    else:
        started = time.process_time()
        found = list(linked_components(PEERS[method](clip.frames())))
        seconds = time.process_time() - started
    return Row(
        set=clip.set,
        clip=clip.name,
        method=method,
        num_frames=len(found),
        cpu_seconds=seconds,
        scores=score(clip, found),
        result=str(folder) if method == PRODUCT else None,
    )
