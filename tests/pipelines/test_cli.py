"""The command line: help, exit status, and error messages."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.commands.models import split
from pipelines.commands.options import with_json_value
from pipelines.commands.tables import print_facts
from tasks.base.errors import Rejection
from tasks.base.settings import Settings
from tasks.dataset.rejections import record_rejected
from tasks.registry.runs import find_or_create_run
from tests.architecture import ROOT
from tests.tasks.support.training_data import write_dataset

COMMANDS = sorted(get_command(app).commands)  # type: ignore[attr-defined]  # of a click group

NOTHING_HEAVY = """
import sys
from typer.testing import CliRunner
from pipelines.cli import app
result = CliRunner().invoke(app, ["--help"])
assert result.exit_code == 0 and "segment" in result.output, result.output
heavy = {"pydantic", "torch", "ray", "prefect", "mlflow", "pyarrow", "cv2", "av"} & set(sys.modules)
assert not heavy, heavy
"""


@pytest.mark.parametrize("command", COMMANDS)
def test_every_command_explains_itself_with_an_example(command: str) -> None:
    result = CliRunner().invoke(app, [command, "--help"])
    assert result.exit_code == 0
    assert f"Example: gwm {command}" in result.output
    assert "<bool>" not in result.output


def test_help_fits_one_screen_and_names_every_command() -> None:
    text = CliRunner().invoke(app, ["--help"]).output
    assert len(text.splitlines()) < 24
    assert max(map(len, text.splitlines())) <= 80
    assert set(COMMANDS) <= set(re.findall(r"[a-z-]+", text))


def test_common_options_come_first() -> None:
    common, others = CliRunner().invoke(app, ["ingest", "--help"]).output.split("More options")
    assert "--exclude" in common
    assert "--jpeg-quality" in others


@pytest.mark.parametrize("champion", [None, "models:/cats/1"])
def test_retrain_names_a_champion_only_if_there_was_one(champion: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    result = {"outcome": "promoted", "champion": champion}
    monkeypatch.setattr("pipelines.retrain.retrain_on_new_footage", lambda **_: result)
    command = ["retrain", "videos", "--dataset", "dataset", "--register", "cats"]
    rows = CliRunner().invoke(app, command).stdout.splitlines()
    assert rows[1:] == ["outcome\tpromoted", *([f"champion\t{champion}"] if champion else [])]


@pytest.mark.slow
def test_retrain_names_a_page_that_a_browser_can_open(monkeypatch: pytest.MonkeyPatch) -> None:
    run = find_or_create_run(Settings(), "night", tags={}, params={})
    result = {"page": f"runs:/{run.run_id}/report/training.html"}
    monkeypatch.setattr("pipelines.retrain.retrain_on_new_footage", lambda **_: result)
    command = ["retrain", "videos", "--dataset", "dataset", "--register", "cats"]
    assert CliRunner().invoke(app, command).exit_code == 0  # although MLflow lacks the page
    for page in (b"first night", b"second night"):
        run.log_file("report/training.html", page)
        path = CliRunner().invoke(app, command).stderr.partition("to see what changed, open ")[2].splitlines()[0]
        assert Path(path) == Settings().home_path / "pages/cats/training.html"
        assert Path(path).read_bytes() == page


def test_a_terminal_shows_a_long_path_whole(monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", "40")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    print_facts({"page": "/x" * 50}, title="training")
    assert capsys.readouterr().out.count("x") == 50


def test_json_prints_unless_it_names_an_output_file(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(3,))
    for given in (["--json", "--dataset", dataset], ["--dataset", dataset, "--json"]):
        assert CliRunner().invoke(app, ["rejected", *given]).stdout.strip() == "[]"
    CliRunner().invoke(app, ["rejected", "--dataset", dataset, "--json", str(tmp_path / "out")])
    assert (tmp_path / "out").read_text() == "[]\n"
    (video := tmp_path / "a.mp4").write_bytes(b"\0\0\0 ftyp")
    assert with_json_value(["--json", str(video)]) == ["--json=-", str(video)]


def test_piped_output_of_segment_names_the_page(monkeypatch: pytest.MonkeyPatch) -> None:
    result = {"clips": [{"clip": "fox"}], "page": "my out/index.html", "ignored_files": {}, "hint": None}
    monkeypatch.setattr("pipelines.masks.write_masks", lambda *_, **__: result)
    printed = CliRunner().invoke(app, ["segment", "fox.mp4", "--out", "my out"]).stdout.splitlines()
    assert printed == ["clip", "fox", "results: my out/index.html; to correct them: gwm review 'my out'"]


def test_counts_of_one_are_singular(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(3,))
    assert "\n1 clip of 1 video, " in CliRunner().invoke(app, ["show", "--dataset", dataset]).stdout


def test_help_imports_nothing_that_takes_seconds() -> None:
    subprocess.run([sys.executable, "-c", NOTHING_HEAVY], cwd=ROOT, check=True)


def test_the_installed_script_prints_its_version_and_needs_a_command() -> None:
    script = Path(sys.executable).with_name("gwm")
    version = subprocess.run([script, "--version"], capture_output=True, text=True, check=True)
    assert version.stdout.split()[0] == "gwm"
    nothing = subprocess.run([script], capture_output=True, text=True, check=False)
    assert nothing.returncode == 2


@pytest.mark.parametrize(
    "arguments",
    [
        ["fly"],
        ["ingest", "--dataset", "x"],
        ["ingest", "video.mp4"],
        ["ingest", "video.mp4", "--dataset", "x", "--fps", "0"],
        ["ingest", "video.mp4", "--dataset", "x", "--max-side", "wide"],
        ["ingest", "video.mp4", "--dataset", "x", "--max-rejected", "101"],
        ["plan", "video.mp4", "--dataset", "x", "--max-attempts", "0"],
        ["plan", "video.mp4", "--dataset", "x", "--retry", "ugly"],
        ["evaluate", "--model", "m"],
        ["segment", "video.mp4", "--crf", "ugly"],
        ["retrain", "video.mp4", "--dataset", "x", "--register", "m", "--benchmark", "davis16"],
        ["tune", "--param", "num_segments", "--dataset", "x", "--segments", "3,four"],
        ["up", "--prefect-port", "70000"],
    ],
)
def test_misuse_is_status_2(arguments: list[str]) -> None:
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == 2, result.output
    assert result.stderr


@pytest.mark.parametrize(
    ("arguments", "environment", "message"),
    [
        (["datasets", "--dataset", "{tmp}/none"], {}, "no dataset at"),
        (["show", "--dataset", "{tmp}/none"], {}, "no dataset at"),
        (["train", "--experiment", "debug"], {}, "debug learns from footage: name a dataset"),
        (["trace", "{tmp}/file.txt"], {}, "no mask, model or frame is there; expected a mask"),
        (["rejected", "--dataset", "{tmp}/none"], {}, "no dataset at"),
        (
            ["rejected", "--dataset", "{tmp}/none", "--reason", "ugly"],
            {},
            "unknown rejection reason 'ugly': expected all, not_found",
        ),
        (["down"], {"GWM_RAY_CPUS": "0"}, "GWM_RAY_CPUS='0': Input should be greater than or equal to 1"),
        (["down"], {"GWM_DEVICE": "tpu"}, "GWM_DEVICE='tpu'"),
        (["down"], {"GWM_DECODE_THREADS": "two"}, "GWM_DECODE_THREADS='two': Input should be a valid integer"),
        (["down"], {"GWM_DECODE_THREADS": "0"}, "GWM_DECODE_THREADS=0: expected a number above 0"),
        (["down"], {"GWM_DECODE_THREAD": "1"}, "GWM_DECODE_THREAD='1': no such setting"),
        (["down"], {"GWM_HOME": "{tmp}/file.txt"}, "set it to a writable one"),
        (["render", "{tmp}/file.txt"], {}, "file.txt is not writable"),
        (["render", "s3://bucket/footage"], {}, "is not on this machine; expected a local path"),
    ],
)
def test_an_error_is_one_message_and_status_1(
    arguments: list[str], environment: dict[str, str], message: str, tmp_path: Path
) -> None:
    (tmp_path / "file.txt").write_text("in the way")
    arguments = [argument.format(tmp=tmp_path) for argument in arguments]
    environment = {name: value.format(tmp=tmp_path) for name, value in environment.items()}
    result = CliRunner().invoke(app, arguments, env=environment)
    assert result.exit_code == 1, result.output
    assert result.stderr.startswith("error: ")
    assert message in result.stderr
    assert "Traceback" not in result.output


def test_debug_lets_the_exception_through(tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["--debug", "datasets", "--dataset", str(tmp_path / "none")])
    assert type(result.exception).__name__ == "DatasetError"


@pytest.mark.parametrize(("text", "names"), [(None, None), ("a", ["a"]), ("a, b,,c", ["a", "b", "c"])])
def test_lists_of_names_are_split(text: str | None, names: list[str] | None) -> None:
    assert split(text) == names


def test_control_characters_in_names_are_escaped(tmp_path: Path) -> None:
    source = "/f/a\nb\t\x1b[31m[bold]\u202e.mp4"
    rejection = Rejection(source=source, stage="hash", reason="not_found", detail="gone\r\n")
    record_rejected(str(tmp_path), [rejection, Rejection(source="/f/b", stage="ingest", reason="corrupt", detail="")])
    result = CliRunner().invoke(
        app, ["rejected", "--dataset", str(tmp_path), "--reason", "not_found", "--json", f"{tmp_path}/r"]
    )
    assert result.exit_code == 0, result.output
    header, row, count = result.output.splitlines()
    cells = dict(zip(header.split("\t"), row.split("\t"), strict=True))
    assert cells["source"] == r"/f/a\nb\t\x1b[31m[bold]\u202e.mp4"
    assert (cells["id"], cells["stage"], cells["attempts"], cells["detail"]) == ("", "hash", "1", r"gone\r\n")
    assert count == "1 rejected: 1 not_found"
    (rejection,) = json.loads((tmp_path / "r").read_text())
    assert rejection["source"] == source
