"""``.ci/run``, with a ``make`` that runs pytest on a few small tests, and the GitHub workflow."""

from __future__ import annotations

import ast
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.architecture import ROOT
from tests.shared import shared_or_skip

STEPS = ("setup", "test", "test-ci-alone", "test-ci", "check")
MAKE = f"""#!/bin/sh
pytest="{sys.executable} -m pytest -q -p xdist -p tests.crashes"
case $1 in
test) exec $pytest --numprocesses=1 --dist=loadscope ;;
test-failed) exec $pytest --last-failed ;;
esac
"""
TESTS = """
import os, pathlib, pytest

@pytest.mark.parametrize("name", ["listed", "unlisted"])
def test_it(name):
    was_tried = pathlib.Path(name).exists()
    pathlib.Path(name).touch()
    fault = os.environ[name.upper()]
    if fault == "crashes once" and not was_tried:
        os._exit(1)
    assert fault != "fails"
    assert fault != "fails once" or was_tried
"""
KILLS_OR_LOCKS = re.compile(
    r"kill|signal|terminate|interrupt|ctrl_c|cancel|outlive|_away|remove_node|(?<![bc])lock|(?<!re)lease|concurren",
    re.IGNORECASE,
)


def run_ci(folder: Path, files: dict[str, str], **variables: str) -> subprocess.CompletedProcess[str]:
    shutil.copytree(ROOT / ".ci", folder / ".ci")
    for name, text in {"chromium": "#!/bin/sh", **files}.items():
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)
    environment = {"PATH": f"{folder}:{os.environ['PATH']}", **variables}
    return subprocess.run([folder / ".ci/run"], env=environment, capture_output=True, text=True, check=False)


def source_of(test: str) -> str:
    """Return the function that a test's id names, with its decorators."""
    file, _, name = test.partition("[")[0].partition("::")
    functions = (node for node in ast.parse((ROOT / file).read_text()).body if isinstance(node, ast.FunctionDef))
    found = [ast.unparse(function) for function in functions if function.name == name]
    assert found, f"{file} has no function {name}"
    return found[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("listed", "unlisted", "is_retried", "passes"),
    [
        ("fails once", "", True, True),
        ("crashes once", "", True, True),
        ("fails", "", True, False),
        ("", "fails once", False, False),
        ("fails once", "fails once", False, False),
        ("fails once", "crashes once", False, False),
    ],
)
def test_only_listed_tests_get_a_second_try(tmp_path, listed, unlisted, is_retried, passes) -> None:
    second_try = "# test_it.py::test_it[unlisted]\n\ntest_it.py::test_it[listed]  # a reason\n"
    files = {"make": MAKE, "test_it.py": TESTS, "pytest.ini": "", ".ci/second-try": second_try}
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    finished = run_ci(tmp_path, files, LISTED=listed, UNLISTED=unlisted, **variables)
    assert (finished.returncode == 0) == passes, finished.stdout
    assert (" make test-failed\n" in finished.stdout) == is_retried
    assert finished.stdout.endswith("only on their second try:\ntest_it.py::test_it[listed]\n") == passes


def test_the_list_for_a_second_try_is_short_gives_reasons_and_has_no_test_of_kills_or_locks() -> None:
    lines = [line for line in (ROOT / ".ci/second-try").read_text().splitlines() if line and not line.startswith("#")]
    assert len(lines) <= 5
    for line in lines:
        test, _, reason = line.partition("  # ")
        assert reason, line
        assert not KILLS_OR_LOCKS.findall(test + source_of(test)), test


@pytest.mark.parametrize(
    "test",
    [
        "tests/pipelines/test_deployments.py::test_one_run_at_a_time_and_the_others_wait",
        "tests/pipelines/test_month.py::test_restarts_reused_names_and_a_growing_file_lose_nothing",
        "tests/tasks/ingest/test_ingest_kills.py::test_an_object_store_that_dies_and_comes_back",
        "tests/tasks/training/test_lost_node.py::test_a_training_outlives_a_node",
        "tests/tasks/watch/test_live.py::test_a_restart_and_a_hang_are_gaps_and_disturb_no_other_camera",
    ],
)
def test_a_test_of_kills_or_locks_is_recognised(test: str) -> None:
    assert KILLS_OR_LOCKS.search(test + source_of(test))


@pytest.mark.parametrize(
    "test",
    [
        "tests/pipelines/test_object_storage.py::test_everything_lies_on_s3_and_no_secret_is_left",
        "tests/pipelines/test_new_method.py::test_a_new_method_with_a_teacher_is_retrained_and_promoted",
        "tests/tasks/prediction/test_callers.py::test_the_gate_gets_the_masks_of_segment_on_a_clip_of_ten_seconds",
    ],
)
def test_the_path_on_s3_and_the_acceptance_tests_of_the_gate_do_not_rotate(test: str) -> None:
    assert "mark.minutes" not in source_of(test)
    assert "mark.always" in source_of(test)


@pytest.mark.parametrize("failing", ["none", *STEPS])
def test_every_step_is_timed_requires_the_reference_data_and_can_fail_the_run(tmp_path: Path, failing: str) -> None:
    make = f'#!/bin/sh\necho "$1: $GWM_TEST_REQUIRE_SHARED"; [ "$1" != {failing} ]'
    finished = run_ci(tmp_path, {"make": make}, CI="true")
    assert finished.returncode == (failing != "none")
    for step in STEPS if failing == "none" else [failing]:
        assert f"{step}: true\n" in finished.stdout
        assert f" make {step}\n" in finished.stdout


@pytest.mark.parametrize(("given", "part"), [({}, "1700000007"), ({"CI_PART": "4"}, "4")])
def test_the_part_is_that_of_the_commit_unless_one_is_given(tmp_path: Path, given: dict[str, str], part: str) -> None:
    def run(*command: str) -> str:
        environment = {"PATH": os.environ["PATH"], "GIT_COMMITTER_DATE": "1700000007 +0000", **given}
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=True).stdout

    for name in ("Makefile", "pyproject.toml", "requirements.lock"):
        shutil.copy(ROOT / name, tmp_path)
    run("git", "init")
    run("git", "-c", "user.name=a", "-c", "user.email=a@example.org", "commit", "--allow-empty", "--message=first")
    assert re.findall(r"--part=(\S*)", run("make", "--dry-run", "test-ci-alone", "test-ci")) == [part, part]


def test_the_workflow_runs_the_script_and_schedules_all_tests_without_the_reference_data() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yml").read_text())
    assert {"push", "pull_request", "schedule"} <= set(workflow[True])  # YAML reads the key `on` as true
    (job,) = workflow["jobs"].values()
    assert job["env"]["COMMAND"].endswith("&& '.ci/run' || 'make test-all' }}")
    assert job["env"]["GWM_TEST_REQUIRE_SHARED"] == "false"
    assert "$COMMAND" in job["steps"][-1]["run"]


@pytest.mark.slow
def test_commands_that_tests_start_write_no_colours_under_the_variables_of_github() -> None:
    code = "import subprocess, sys, tests.conftest; subprocess.run([sys.executable, '-m', 'gwm', 'ingest', '--help'])"
    environment = os.environ | {"GITHUB_ACTIONS": "true", "CI": "true", "FORCE_COLOR": "1", "TERM": "xterm"}
    output = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, env=environment, text=True)
    assert "--exclude" in output
    assert "\x1b" not in output


@pytest.mark.parametrize(("required", "outcome"), [("", pytest.skip.Exception), ("true", pytest.fail.Exception)])
def test_missing_reference_data_fails_only_where_it_is_required(tmp_path, monkeypatch, required, outcome) -> None:
    monkeypatch.setenv("CI", "true")
    monkeypatch.setenv("GWM_TEST_REQUIRE_SHARED", required)
    with pytest.raises((pytest.skip.Exception, pytest.fail.Exception), match="set GWM_TEST_SHARED") as raised:
        shared_or_skip(tmp_path / "absent")
    assert raised.type is outcome
