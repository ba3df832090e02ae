"""Run the benchmarks named on the command line, or all of them."""

from __future__ import annotations

import importlib
import itertools
import pkgutil
import sys

import torch

import benchmarks

_HELPERS = {"__main__", "camera_only", "commands", "footage", "readme_film", "schedule", "stage_figure", "timing"}
_HELPERS |= {"watch", "watch_footage"}  # `python -m benchmarks.watch` has parts of its own
_NEED_OPTIONS = {"clicks", "long_recording", "scoreboard"}  # run only when named


def main() -> int:
    """Run each benchmark's ``main`` in turn; returns 2 for an unknown name. Options go to the one that is named."""
    words = sys.argv[1:]
    if words[:1] == ["fixed_cameras"]:  # the former name of this part of the scoreboard
        words[:1] = ["scoreboard", "--sets", "fixed-cameras"]
    known = sorted(m.name for m in pkgutil.iter_modules(benchmarks.__path__) if m.name not in _HELPERS)
    names = list(itertools.takewhile(lambda word: not word.startswith("-"), words))
    options = words[len(names) :]
    wanted = names or [name for name in known if name not in _NEED_OPTIONS]
    if options and len(wanted) != 1:
        print(f"options {' '.join(options)} need one benchmark: name one of {', '.join(known)}", file=sys.stderr)
        return 2
    unknown = [name for name in wanted if name not in known]
    if unknown:
        print(f"no benchmark {', '.join(unknown)}: expected any of {', '.join(known)}", file=sys.stderr)
        return 2
    threads = torch.get_num_threads()
    for name in wanted:
        torch.set_num_threads(threads)  # some set their own number
        importlib.import_module(f"benchmarks.{name}").main(*([options] if options else []))
    return 0


if __name__ == "__main__":
    sys.exit(main())
