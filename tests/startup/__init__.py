"""Makes the processes that tests start import ``sitecustomize.py`` of this folder."""

import os
from pathlib import Path


def python_path(first: Path | str | None) -> str:
    return os.pathsep.join(str(each) for each in (first, Path(__file__).parent) if each)
