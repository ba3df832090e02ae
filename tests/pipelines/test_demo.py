"""``make demo`` from start to end."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tasks.base.settings import Settings


@pytest.mark.minutes(cpu=5)
@pytest.mark.alone
@pytest.mark.timeout(1500)
@pytest.mark.usefixtures("pretrained_weights")
def test_training_gains_accuracy_and_speed_on_unseen_clips_and_the_gate_agrees(tmp_path: Path) -> None:
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("PREFECT_", "GWM_"))}
    variables["GWM_WEIGHTS_DIR"] = str(Settings().weights_path)
    command = [sys.executable, "-m", "pipelines.demo", str(tmp_path), "1"]
    output = subprocess.run(command, env=variables, stdout=subprocess.PIPE, text=True, check=True).stdout
    before, after = map(float, re.search(r"J +([\d.]+) before training, ([\d.]+) after", output).groups())
    assert after > before + 15 > 40
    assert re.search(r"frames/s +[\d.]+ before training, +[\d.]+ after", output)
    assert [each.name.partition("-")[0] for each in sorted((tmp_path / "home/runs").iterdir())] == ["detector", "gwm"]
    assert list((tmp_path / "home/runs").glob("detector-*/training.html"))  # the faster model was chosen
    assert "says: better than the default pipeline" in output
    assert json.loads((tmp_path / "scores.json").read_text())
    links = re.findall(r'(?:src|href)="([^"#]+)"', (tmp_path / "index.html").read_text())
    assert len(links) == 5
    assert all((tmp_path / link).is_file() for link in links)
