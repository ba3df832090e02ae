"""Run the benchmarks named on the command line, or all of them."""

from __future__ import annotations

import importlib
import itertools
import pkgutil
import sys

import torch

import benchmarks

_HELPERS = {
    "__main__",
    "commands",
    "footage",
    "mog2_bytetrack",
    "month_footage",
    "schedule",
    "timing",
    "watch_footage",
    "yolo_peer",
}
# These run as python -m benchmarks.NAME.
_HELPERS |= {"camera_only", "gate_cost", "gate_sharing", "watch"}
_HELPERS |= {"doc_pictures", "readme_film", "stage_figure", "training_film"}
KNOWN = sorted(module.name for module in pkgutil.iter_modules(benchmarks.__path__) if module.name not in _HELPERS)
ONLY_BY_NAME = {
    **dict.fromkeys(
        ("clicks", "detector", "fields", "keyframes", "long_recording", "mask_storage", "promotion", "speed"),
        "needs options",
    ),
    **dict.fromkeys(("cluster", "excerpts", "long_videos", "month", "new_field", "sample_first"), "takes long"),
    **dict.fromkeys(("scoreboard", "segment_workers", "thousand_hours"), "takes long"),
}


def run(names: list[str], options: list[str]) -> dict[str, str]:
    """Run each benchmark's ``main`` in turn, and return why some could not run."""
    threads = torch.get_num_threads()
    skipped = {}
    for name in names:
        print(f"\n== {name}", file=sys.stderr)
        torch.set_num_threads(threads)  # some set their own number
        try:
            importlib.import_module(f"benchmarks.{name}").main(*([options] if options else []))
        except benchmarks.MissingInput as missing:
            skipped[name] = str(missing)
    return skipped


def main() -> int:
    """Return 1 if a named benchmark lacks its input, and 2 for an unknown name. Options go to the one named."""
    words = sys.argv[1:]
    names = list(itertools.takewhile(lambda word: not word.startswith("-"), words))
    options = words[len(names) :]
    if options and len(names) != 1:
        print(f"options {' '.join(options)} need one benchmark: name one of {', '.join(KNOWN)}", file=sys.stderr)
        return 2
    if unknown := [name for name in names if name not in KNOWN]:
        print(f"no benchmark {', '.join(unknown)}: expected any of {', '.join(KNOWN)}", file=sys.stderr)
        return 2
    skipped = run(names or [name for name in KNOWN if name not in ONLY_BY_NAME], options)
    if not names:
        skipped |= {name: f"{why}; see python -m benchmarks {name} --help" for name, why in ONLY_BY_NAME.items()}
    for name, reason in skipped.items():
        print(f"skipped {name}: {reason}", file=sys.stderr)
    return 1 if names and skipped else 0


if __name__ == "__main__":
    sys.exit(main())
