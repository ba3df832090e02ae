"""Readers of annotated datasets, which are read in place.

A benchmark is a list of sequences. A sequence streams its frames and reads one annotation at a time. To add a
benchmark, define a ``BenchmarkFamily`` and list it in ``BENCHMARKS``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from tasks.base.errors import ConfigError, DatasetError
from tasks.base.text import plural
from tasks.evaluation.benchmarks.cdnet import CDNET
from tasks.evaluation.benchmarks.fbms59 import FBMS59
from tasks.evaluation.benchmarks.files import choose_sequences, missing_numbers, shortened
from tasks.evaluation.benchmarks.paired import DAVIS16, RENDERED, REVIEWED, SEGTRACKV2, STILLS
from tasks.evaluation.benchmarks.types import Benchmark, BenchmarkFamily, BenchmarkSequence
from tasks.footage.files import list_folder
from tasks.storage.location import location

BENCHMARKS: dict[str, BenchmarkFamily] = {
    "davis16": DAVIS16,
    "segtrackv2": SEGTRACKV2,
    "fbms59": FBMS59,
    "cdnet": CDNET,
    "rendered": RENDERED,
    "reviewed": REVIEWED,
    **STILLS,
}


def open_benchmark(name: str, root: str, sequences: Sequence[str] | None = None) -> Benchmark:
    """Open the benchmark ``name`` in the folder or URI ``root``.

    ``sequences`` names the sequences or images to score. The default is those of the published split that are present,
    or everything if none of them is.

    Raises:
        ConfigError: The benchmark or a sequence is unknown.
        DatasetError: Folders are missing, or the whole benchmark lacks frames and no ``sequences`` are named.
    """
    if name not in BENCHMARKS:
        raise ConfigError(
            f"no benchmark {name!r} with binary masks: expected one of {', '.join(BENCHMARKS)}; gwm evaluate also "
            "scores each object of davis17, ytvis and mot"
        )
    family = BENCHMARKS[name]
    root = location(root).uri
    available = family.read(root)
    chosen = {each: available[each] for each in choose_sequences(name, root, available, sequences, family.published)}
    return Benchmark(
        name=name,
        root=root,
        family=family,
        sequences=tuple(chosen.values()),
        coverage=_coverage(family, chosen),
        notes=_compare(name, family.copies, chosen, is_named=sequences is not None),
    )


def _coverage(family: BenchmarkFamily, names: Iterable[str]) -> str:
    names = set(names)
    if family.num_images is not None:
        return f"{len(names)} of {family.num_images} images"
    if not family.published:
        return plural(len(names), "sequence")
    others = len(names - set(family.published))
    return f"{len(names) - others} of {len(family.published)} sequences" + (
        f", {plural(others, 'other')}" if others else ""
    )


def _compare(
    benchmark: str, copies: Mapping[str, Mapping[str, int]], chosen: Mapping[str, BenchmarkSequence], *, is_named: bool
) -> tuple[str, ...]:
    """Return notes on which release of the dataset this is and what it lacks; an unnamed split must be whole."""
    fitting = set(copies)
    complaints = []
    for name, sequence in chosen.items():
        counts = {copy: frames[name] for copy, frames in copies.items() if name in frames}
        matching = {copy for copy, count in counts.items() if count == sequence.num_annotated}
        if matching:
            fitting &= matching
        elif counts:
            complaints.append(_complaint(name, sequence, counts.values()))
    if copies and not fitting:
        complaints.append(f"sequences are of different copies, expected {' or '.join(copies)}")
    if complaints and not is_named and all(set(frames) <= set(chosen) for frames in copies.values()):
        raise DatasetError(
            f"{benchmark} is not complete: {'; '.join(complaints)}. Copy what is missing, or name sequences to score"
        )
    return (*complaints, *(f"the frames of {copy}" for copy in fitting if len(fitting) < len(copies)))


def _complaint(name: str, sequence: BenchmarkSequence, published: Iterable[int]) -> str:
    missing = missing_numbers(list_folder(sequence.footage.uri).images)
    return (
        f"{name} has masks for {sequence.num_annotated} of its {len(sequence.annotations)} frames where "
        f"{' or '.join(str(count) for count in dict.fromkeys(published))} are published"
        + (f" (missing: {shortened(missing)})" if missing else "")
    )
