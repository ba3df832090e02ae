"""The project as a package: its wheel is built, installed, and used from outside the checkout."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from importlib import metadata
from pathlib import Path

import numpy as np
import pytest

import gwm
from gwm.entry import overwritten, require_own_packages
from pipelines.runtime import servers
from pipelines.runtime.environment import load_settings
from pipelines.runtime.password import password_file
from tasks.base.release import VERSION
from tasks.compute.cluster import WORKER_START
from tasks.decoding.server_handle import _bare_environment
from tasks.registry.registry import resolve_model
from tasks.synthetic.footage import render_footage
from tasks.synthetic.random_scenes import random_scene
from tasks.visualisation.video import VideoWriter
from tests.browser import chromium, shows
from tests.pipelines.test_servers import free_port, insist, is_running
from tests.startup import python_path
from tests.tasks.support.training_data import write_dataset

ROOT = Path(__file__).parents[1]
NUM_FRAMES = 10
UV = shutil.which("uv") or str(Path(sys.executable).with_name("uv"))


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    wheels = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", str(wheels)]
    subprocess.run(build, cwd=ROOT, check=True, capture_output=True)
    return next(wheels.iterdir())


@pytest.fixture(scope="module")
def package(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the installed wheel alone; its dependencies are those of the test environment."""
    folder = tmp_path_factory.mktemp("package")
    install = [UV, "pip", "install", "--quiet", "--no-deps", "--python", sys.executable, "--target", str(folder)]
    subprocess.run([*install, str(wheel)], check=True)
    return folder


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A clip in an otherwise empty folder."""
    path = tmp_path_factory.mktemp("videos") / "fox.mp4"
    with VideoWriter(path, fps=25, crf=10) as writer:
        for time in range(NUM_FRAMES):
            writer.write(scene().frame(time))
    return path


def scene():
    return random_scene(7, (144, 256), num_frames=NUM_FRAMES, num_objects=1)


def run(command: list[str], package: Path, folder: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, "PYTHONPATH": python_path(package), **variables}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def assert_found(masks: Path) -> None:
    """Assert that the masks cover the moving object with an IoU above 0.5."""
    found = np.asarray(gwm.Masks(masks))
    true = np.stack([scene().masks(time).any(0) for time in range(NUM_FRAMES)])
    assert (found & true).sum() > 0.5 * (found | true).sum()


@pytest.mark.slow
def test_the_package_segments_a_video_where_there_is_no_clone(package: Path, video: Path) -> None:
    finished = run([str(package / "bin/gwm"), "segment", video.name, "--quick"], package, video.parent)
    assert finished.returncode == 0, finished.stderr
    assert_found(video.parent / "segmented/fox/masks")


@pytest.mark.slow
@pytest.mark.parametrize("name", ["model.py", "tasks/__init__.py"])
def test_a_user_module_that_shadows_one_of_our_packages_is_reported(package: Path, tmp_path: Path, name: str) -> None:
    mine = tmp_path / name
    mine.parent.mkdir(exist_ok=True)
    mine.touch()
    command = run([str(package / "bin/gwm"), "--version"], package, tmp_path, PYTHONPATH=f"{tmp_path}:{package}")
    assert command.returncode == 1
    assert command.stderr.startswith("error: gwm has a package called ")
    assert command.stderr.count("\n") == 1
    script = run([sys.executable, "-c", "import gwm; gwm.segment('a.mp4')"], package, tmp_path)
    for message in (command.stderr, script.stderr.splitlines()[-1]):
        assert f"Python finds {mine}: rename that" in message


@pytest.mark.slow
def test_another_package_that_overwrote_files_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_own_packages()
    error = ImportError("cannot import name 'GwmError'")
    assert overwritten(error) is None
    other = tmp_path / "todo_list-1.0.dist-info"
    other.mkdir()
    (other / "METADATA").write_text("Metadata-Version: 2.1\nName: todo-list\nVersion: 1.0\n")
    (other / "top_level.txt").write_text("tasks\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert "todo-list" in metadata.packages_distributions()["tasks"]
    assert "cannot import name 'GwmError'; gwm and todo-list both install a package called tasks" in str(
        overwritten(error)
    )


def test_processes_that_start_in_a_folder_with_other_packages_find_ours(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After the setup hook, Ray's workers put the command's working directory first on sys.path."""
    (tmp_path / "model.py").touch()
    (tmp_path / "tasks").mkdir()
    (tmp_path / "tasks/__init__.py").touch()
    worker = f"""
import pkgutil, sys
pkgutil.resolve_name({WORKER_START!r})()
sys.path.insert(0, {str(tmp_path)!r})
import model.errors, tasks.base.errors
"""
    finished = run([sys.executable, "-P", "-c", worker], ROOT, tmp_path)
    assert finished.returncode == 0, finished.stderr
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    assert str(tmp_path) not in _bare_environment()["PYTHONPATH"].split(os.pathsep)


@pytest.mark.minutes(cpu=5)
@pytest.mark.timeout(1800)
def test_the_wheel_works_with_the_newest_dependencies(wheel: Path, video: Path, tmp_path: Path) -> None:
    """Install without the lock file, as users do. Only packages newer than uv's cache are downloaded."""
    venv = tmp_path / "venv"
    ours = ("PYTHON", "VIRTUAL_ENV", "PREFECT_", "GWM_")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(ours)}
    environment |= {"GWM_HOME": str(tmp_path / "home"), "GWM_FEATURES": "none"}
    environment["GWM_INGEST_ACTORS"] = "0"  # saves a start of Ray, which training still uses

    def call(*command: str | Path) -> str:
        finished = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        assert finished.returncode == 0, finished.stdout + finished.stderr
        return finished.stdout

    try:
        call(UV, "venv", "--python", sys.executable, venv)
        call(UV, "pip", "install", "--python", venv, wheel)
        command = venv / "bin/gwm"
        assert call(command, "--version") == f"gwm {VERSION}\n"
        call(command, "ingest", video, "--dataset=dataset")
        assert "fox" in call(command, "show", "--dataset", "dataset")
        call(command, "train", "--experiment=debug", "--dataset=dataset", "--register=foxes")
        call(command, "segment", video, "--quick")
        assert_found(tmp_path / "segmented/fox/masks")
        (dataset,) = json.loads(call(command, "status", "--dataset", "dataset", "--json"))["datasets"]
        assert (dataset["videos"], dataset["frames"]) == (1, NUM_FRAMES)
    finally:
        shutil.rmtree(venv, ignore_errors=True)  # several GB where uv cannot link to its cache


def run_deployment(name: str, package: Path, folder: Path, **parameters: object) -> str:
    """Run a deployment to its end, after the line that ``gwm up`` prints, and return its log."""
    command = servers.module("prefect", "deployment", "run", f"{name}/{name}", "--watch")
    command += [f"--param={key}={json.dumps(value)}" for key, value in parameters.items()]
    command = ["bash", "-c", 'source "$GWM_HOME/servers.env" && exec "$@"', "bash", *command]
    finished = run(command, package, folder, PREFECT_HOME=str(folder / "client"))
    assert finished.returncode == 0, finished.stdout + finished.stderr
    return " ".join(finished.stdout.split())


@pytest.mark.minutes(cpu=4)
@pytest.mark.timeout(1800)  # three servers: a minute on a free machine
def test_the_package_starts_its_servers_and_its_deployments_train_and_segment(
    package: Path, video: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    command = str(package / "bin/gwm")
    out = tmp_path / "out"
    settings = load_settings()
    ports = free_port(), free_port()
    api = f"http://127.0.0.1:{ports[0]}/api"
    mlflow = f"http://127.0.0.1:{ports[1]}"
    write_dataset(tmp_path / "dataset", num_frames=(6, 6))
    monkeypatch.delenv("PREFECT_HOME", raising=False)
    given = {"GWM_DATASET": "dataset", "GWM_EXPERIMENT": "debug", "GWM_TRAIN_WORKERS": "0"}
    try:
        up = run([command, "up", f"--prefect-port={ports[0]}", f"--mlflow-port={ports[1]}"], package, tmp_path, **given)
        assert up.returncode == 0, up.stderr
        monkeypatch.setattr(servers, "_deploy", lambda *_: "")  # deploying again takes half a minute
        assert servers.up(settings, project_root=package) == (api, mlflow)  # finds them all running
        password = password_file(settings).read_text()
        assert (
            insist(f"{api}/automations/filter", b"{}", credentials=password).count(b'"name":"crash-silent-runs"') == 1
        )

        assert "registered models:/gwm/1" in run_deployment("train-gwm", package, tmp_path)
        assert resolve_model("models:/gwm/1", settings).is_dir()
        answer = insist(f"{mlflow}/api/2.0/mlflow/model-versions/get?name=gwm&version=1", credentials=f"gwm:{password}")
        assert json.loads(answer)["model_version"]["status"] == "READY"

        run_deployment("segment-footage", package, tmp_path, inputs=[str(video)], out=str(out), quick=True)
        assert_found(out / "fox/masks")
        processes = [process for server in servers.records(settings).values() if (process := server.process())]
        family = [member for process in processes for member in (process, *process.children(recursive=True))]
    finally:
        down = run([command, "down"], package, tmp_path)
    assert down.stdout == "stopped worker, mlflow, prefect\n"
    assert not any(map(is_running, family))


def name_the_first_object(line: str, package: Path, folder: Path) -> None:
    """Run a command that serves the review page, save a name there, and press Ctrl-C."""
    environment = {**os.environ, "PYTHONPATH": python_path(package)}
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([*line.split(), "--no-browser"], cwd=folder, env=environment, **pipes) as process:
        try:
            address = next(each.split()[-1] for each in process.stdout if each.startswith("review at"))
            with chromium() as browser:
                page = browser.new_page()
                page.goto(address)
                page.get_by_label("Name of object").first.fill("fox")
                page.click("#save")
                shows(page, "#save", "Saved")
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()


@pytest.mark.minutes(cpu=15)
@pytest.mark.timeout(3000)
@pytest.mark.usefixtures("pretrained_weights", "sam2_weights")
def test_the_commands_of_the_tutorial(package: Path, video: Path, tmp_path: Path, monkeypatch) -> None:
    """They run as written, from the wheel, on rendered clips. Only the ports differ."""

    def shell(line: str) -> str:
        if line.startswith("gwm label"):
            return name_the_first_object(line, package, tmp_path) or ""
        line = line.replace("gwm up", f"gwm up --prefect-port={free_port()} --mlflow-port={free_port()}")
        finished = run(["sh", "-c", line], package, tmp_path)
        assert finished.returncode == 0, finished.stderr
        return finished.stdout + finished.stderr

    monkeypatch.setenv("PATH", str(package / "bin"), prepend=os.pathsep)
    monkeypatch.delenv("PREFECT_HOME", raising=False)
    first, _ = render_footage(tmp_path / "rendered", num_clips=2, num_frames=20)
    (tmp_path / "rendered/footage").rename(tmp_path / "videos")
    shutil.copy(video, tmp_path / "new.mp4")
    shell(f"gwm ingest videos/{first.video.name} --dataset dataset --excerpts --estimator dis")  # no download of RAFT
    lines = re.findall(r"^\$ (.+)", (ROOT / "docs/tutorial.md").read_text(), re.MULTILINE)
    try:
        _, retrained, _, _, taught, _, _, status, decisions, stopped = map(shell, lines)
    finally:
        shell("gwm down")
    assert "<img" in Path(re.search(r"to see what changed, open (.+)", retrained)[1]).read_text()
    assert re.search(r"1 labelled frame .* of the kinds fox", taught)
    assert_found(tmp_path / "segmented/new/masks")
    assert "kind" in json.loads((tmp_path / "segmented/new/result.json").read_text())["objects"][0]
    assert re.search(r"retrain-on-new-footage\tscheduled\t\S+ 02:30", status)
    assert "\tgate\t" in decisions
    assert stopped == "stopped worker, mlflow, prefect\n"
