"""A command does not change the environment once it has a thread, and refuses Windows with one message."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from PIL import Image

import gwm
from gwm.__main__ import main
from tests.architecture import ROOT

AUDITED = """
import sys, threading
changes = []
def audit(event, arguments):
    if event in ("os.putenv", "os.unsetenv") and threading.active_count() > 1:
        changes.append(arguments[0])
sys.addaudithook(audit)
def load():
    import timm, torch._dynamo, sklearn.cluster, numba, mlflow, ray
try:
    {call}
finally:
    thread = threading.Thread(target=load)  # as the threads that load DINOv2 or a model do
    thread.start()
    thread.join()
    print("changed:", changes, "ray" in sys.modules)
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "call",
    [
        "from gwm.__main__ import main; main()",
        pytest.param("import gwm; gwm.segment(sys.argv[2], out=sys.argv[4])", marks=pytest.mark.minutes),
    ],
    ids=["command", "function"],
)
def test_no_variable_is_set_once_a_thread_has_started(call: str, tmp_path: Path) -> None:
    Image.effect_noise((64, 48), 50).save(tmp_path / "a.png")
    command = [
        sys.executable,
        "-c",
        AUDITED.format(call=call),
        "segment",
        tmp_path / "a.png",
        "--out",
        tmp_path / "out",
    ]
    environment = {"HOME": str(tmp_path), "GWM_FEATURES": "none", "OMP_NUM_THREADS": "1"}  # nothing that was settled
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert done.stdout.endswith("changed: [] True\n")


def test_windows_is_told_to_use_wsl(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "fcntl", None)
    clip = gwm.Clip(source="a.mp4", folder="a")
    calls = (
        main,
        lambda: gwm.segment("a.mp4"),
        lambda: gwm.load_dataset("a"),
        lambda: clip.objects,
        clip.frames.__next__,
    )
    for call in calls:
        with pytest.raises((SystemExit, ImportError), match="On Windows, use WSL"):
            call()
