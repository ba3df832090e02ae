"""Holes between arrays that are kept: the system gets them back."""

from __future__ import annotations

import platform
import subprocess
import sys

import pytest

_CODE = """
import numpy as np, psutil
from model.memory import return_free_memory

resident = lambda: psutil.Process().memory_info().rss / 2**20
np.ones(3 << 20)  # once an array is freed, glibc keeps the memory of those that are no larger
large, small = zip(*((np.ones(1 << 18), np.ones(1 << 14)) for _ in range(100)))
del large  # 200 MB
before = resident()
return_free_memory()
print(before - resident())
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries keep no such memory")
def test_free_memory_between_arrays_goes_back() -> None:
    answer = subprocess.run([sys.executable, "-c", _CODE], capture_output=True, check=True, text=True)
    assert float(answer.stdout) > 150
