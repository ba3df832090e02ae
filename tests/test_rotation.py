"""The parts of the long and the slow tests."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from itertools import chain
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.architecture import ROOT
from tests.rotation import PART_CORE_MINUTES, split

TESTS = f"""
import pytest

def test_short(): pass

@pytest.mark.minutes(cpu={PART_CORE_MINUTES})
@pytest.mark.alone
def test_cluster(): pass

@pytest.mark.minutes(cpu={PART_CORE_MINUTES - 1})
def test_long(): pass

@pytest.mark.minutes
def test_variant(): pass

@pytest.mark.minutes(cpu={PART_CORE_MINUTES + 1})
def test_endless(): pass
"""


@given(st.dictionaries(st.text(max_size=3), st.integers(1, 12), max_size=40))
def test_every_test_that_fits_is_in_one_part_and_the_parts_are_balanced(costs: dict[str, int]) -> None:
    parts = split(costs, 10)
    fitting = {name: cost for name, cost in costs.items() if cost <= 10}
    totals = [sum(costs[name] for name in part) for part in parts]
    assert sorted(chain.from_iterable(parts)) == sorted(fitting)
    assert max(totals) <= 10
    assert max(totals) - min(totals) <= max(fitting.values(), default=0)
    assert split(dict(reversed(costs.items())), 10) == parts


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "expected", "printed"),
    [
        ([], {"short", "cluster", "long", "variant", "endless"}, "declared as cpu=1    test_it.py::test_variant"),
        (["--part=0"], {"short", "cluster"}, r"too long for any part.*\n.*test_endless"),
        (["--part=7"], {"short", "long", "variant"}, r"part 1 \(the parts are 0 to 1\).*\n.*test_long"),
        (["--part=1", "-m", "not alone", "-n2"], {"short", "long", "variant"}, "declared as .*test_long"),
    ],
)
def test_a_run_has_one_part_and_says_which(tmp_path: Path, options, expected, printed) -> None:
    output = run(tmp_path, TESTS, options)
    assert set(re.findall(r"^PASSED test_it.py::test_(\w+)", output, re.MULTILINE)) == expected
    assert re.search(printed, output), output


@pytest.mark.slow
def test_the_tests_of_a_marked_module_share_their_cost_and_their_part(tmp_path: Path) -> None:
    mark = f"import pytest\npytestmark = pytest.mark.minutes(cpu={PART_CORE_MINUTES})\n"
    assert "2 passed" in run(tmp_path, mark + "def test_a(): pass\ndef test_b(): pass", ["--part=1"])


@pytest.mark.slow
def test_two_consecutive_parts_have_each_slow_test_once_and_both_have_those_marked_always(tmp_path: Path) -> None:
    tests = "import pytest\npytestmark = pytest.mark.slow\ndef test_a(): pass\n@pytest.mark.always\ndef test_b(): pass"
    passed = [re.findall(r"^PASSED .*test_(\w)$", run(tmp_path, tests, [f"--part={n}"]), re.MULTILINE) for n in (4, 5)]
    assert sorted(passed) == [["a", "b"], ["b"]]


def run(tmp_path: Path, tests: str, options: list[str]) -> str:
    (tmp_path / "test_it.py").write_text(tests)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n minutes\n alone\n slow\n always")
    environment = {"PATH": os.environ["PATH"], "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "pytest", "-rp", "-p", "xdist", "-p", "tests.rotation", *options]
    return subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
