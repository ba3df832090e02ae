"""Markdown tables of a run's rows. Scores are in percent."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

import numpy as np

from benchmarks.scoreboard.alterations import ALTERATIONS
from benchmarks.scoreboard.clips import ALTERED, SOURCES, Clip
from benchmarks.scoreboard.measure import PRODUCT, Row
from benchmarks.scoreboard.scores import FALSE_ALARMS
from benchmarks.scoreboard.split import HALF_OF, HALVES

_NUM_WORST = 3
_PARTS = (*HALVES, "all")


def of_complete_sets(rows: Sequence[Row], clips: Sequence[Clip]) -> tuple[list[Row], list[str]]:
    """Return the rows of the sets in which every clip was scored, and the names of the other sets."""
    scored = {(row.set, row.clip) for row in rows}
    incomplete = list(dict.fromkeys(clip.set for clip in clips if (clip.set, clip.name) not in scored))
    return [row for row in rows if row.set not in incomplete], incomplete


def accuracy_table(rows: Sequence[Row]) -> str:
    """Return each set's scores by half, the peers' scores on all its clips, and the CPU time per frame."""
    lines = []
    methods = list(dict.fromkeys(row.method for row in rows if row.method != PRODUCT))
    for name in SOURCES:
        if not (ours := _select(rows, name)):
            continue
        peers = [_select(rows, name, peer) for peer in methods]
        title = f"`{name}` ({len(ours)})"
        for index, measure in enumerate(dict.fromkeys(key for row in rows if row.set == name for key in row.scores)):
            values = [*_by_half(ours, measure), *(_mean(each, measure) for each in peers)]
            lines.append(["" if index else title, measure, *map(_text, values), "" if index else _worst_text(ours)])
        lines.append(["", "CPU ms per frame", "", "", *map(_cpu_text, (ours, *peers)), ""])
    return _table(["set (clips)", "measure", *_PARTS, *methods, "worst clips"], lines)


def summary_table(rows: Sequence[Row]) -> str:
    """Return a line per set: its first measure by half, and the score of the best peer."""
    lines = []
    for name in SOURCES:
        if not (ours := _select(rows, name)):
            continue
        measure = next(iter(ours[0].scores))
        methods = {row.method for row in rows if row.set == name} - {PRODUCT}
        peers = [value for peer in methods if (value := _mean(_select(rows, name, peer), measure)) is not None]
        best = (min if measure == FALSE_ALARMS else max)(peers, default=None)
        scores = map(_text, (*_by_half(ours, measure), best))
        lines.append([f"`{name}` ({len(ours)})", measure, *scores])
    return _table(["set (clips)", "measure", *_PARTS, "best peer"], lines)


def alterations_table(rows: Sequence[Row]) -> str:
    """Return J of the altered copies, and of their originals if these were scored."""
    originals = [row for name in ("fixed-cameras", "davis") for row in _select(rows, name) if row.clip in ALTERED]
    groups = {f"`{name}`": _select(rows, name) for name in ALTERATIONS}
    if not any(groups.values()):
        return ""
    lines = [
        [name, *(_text(_mean([row for row in group if row.clip == clip], "J")) for clip in ALTERED)]
        + [_text(value) for value in _by_half(group, "J")]
        for name, group in ({"unaltered": originals} | groups).items()
        if len(group) == len(ALTERED)
    ]
    return _table(["J of altered copies", *ALTERED, *_PARTS], lines)


def comparison_table(before: Sequence[Row], after: Sequence[Row]) -> str:
    """Return the change of each score and of the CPU time, on the clips that both runs have."""
    lines = []
    for name in (*SOURCES, *ALTERATIONS):
        earlier = {row.clip: row for row in _select(before, name)}
        if not (new := [row for row in _select(after, name) if row.clip in earlier]):
            continue
        old = [earlier[row.clip] for row in new]
        title = f"`{name}` ({len(new)})"
        for measure in (measure for measure in new[0].scores if measure in old[0].scores):
            halves = zip(_by_half(old, measure), _by_half(new, measure), strict=True)
            changes = {b.clip: _change(_mean([a], measure), _mean([b], measure)) for a, b in zip(old, new, strict=True)}
            changed = sorted(filter(changes.get, changes), key=lambda clip: -abs(changes[clip]))[:_NUM_WORST]
            cells = ["" if b is None else f"{b:.1f} ({_change(a, b):+.1f})" for a, b in halves]
            lines.append([title, measure, *cells, ", ".join(f"{clip} {changes[clip]:+.1f}" for clip in changed)])
        ratio = sum(row.cpu_seconds for row in new) / sum(row.cpu_seconds for row in old)
        lines.append([title, "CPU ms per frame", "", "", f"{_cpu_text(new)} ({ratio:.2f} times)", ""])
    return _table(["set (clips)", "measure", *_PARTS, "largest changes"], lines)


def videos_to_watch(rows: Sequence[Row]) -> Iterator[str]:
    """Yield the overlay of each set's worst clip in *tune*; the frames of *check* are not to be looked at."""
    for name in SOURCES:
        for row in _worst([row for row in _select(rows, name) if HALF_OF[row.clip] == "tune"])[:1]:
            yield f"{row.result}/overlay.mp4"


def between_markers(page: str, name: str, text: str) -> str:
    """Return the page with ``text`` between the markers of ``name``. Raises ValueError if it has none."""
    start, end = f"<!-- scoreboard: {name} -->", "<!-- end of scoreboard -->"
    head, _, rest = page.partition(start)
    if end not in rest:
        raise ValueError(f"no place for the tables of {name}: add the lines {start} and {end}")
    return f"{head}{start}\n\n{text}\n\n{rest[rest.index(end) :]}"


def _select(rows: Sequence[Row], name: str, method: str = PRODUCT) -> list[Row]:
    return [row for row in rows if (row.set, row.method) == (name, method)]


def _mean(rows: Iterable[Row], measure: str) -> float | None:
    values = [value for row in rows for value in row.scores.get(measure, ())]
    return 100 * float(np.mean(values)) if values else None


def _by_half(rows: Sequence[Row], measure: str) -> list[float | None]:
    return [_mean((row for row in rows if part in ("all", HALF_OF[row.clip])), measure) for part in _PARTS]


def _change(before: float | None, after: float | None) -> float:
    return 0.0 if before is None or after is None else round(after - before, 1) + 0.0


def _headline(row: Row) -> float:
    return 100 * float(np.mean(next(iter(row.scores.values()))))


def _worst(rows: Sequence[Row]) -> list[Row]:
    if rows and FALSE_ALARMS in rows[0].scores:
        return sorted(filter(_headline, rows), key=_headline, reverse=True)[:_NUM_WORST]
    return sorted(rows, key=_headline)[:_NUM_WORST]


def _worst_text(rows: Sequence[Row]) -> str:
    return ", ".join(f"{row.clip} {_headline(row):.0f}" for row in _worst(rows))


def _text(value: float | None) -> str:
    return "" if value is None else f"{value:.1f}"


def _cpu_text(rows: Sequence[Row]) -> str:
    return f"{1e3 * sum(row.cpu_seconds for row in rows) / sum(row.num_frames for row in rows):.0f}" if rows else ""


def _table(header: Sequence[str], lines: Sequence[Sequence[str]]) -> str:
    rows = [f"| {' | '.join(cells)} |".replace("  ", " ") for cells in (header, *lines)]
    return "\n".join([rows[0], "|---" * len(header) + "|", *rows[1:]]) if lines else ""
