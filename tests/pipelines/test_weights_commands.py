"""``gwm weights`` and ``gwm import-checkpoint`` as their users meet them."""

from __future__ import annotations

import hashlib
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from typer.testing import CliRunner

from model.weights import save_state_dict
from pipelines.cli import app
from pipelines.runtime.environment import load_settings
from tasks.promotion.ledger import read_decisions
from tasks.weights.bundled import MOTION_MODEL
from tasks.weights.catalogue import NAMED_WEIGHTS
from tasks.weights.fetch import fetch_weights
from tests.tasks.support.checkpoints import dino_full, dino_state
from tests.tasks.support.local_server import local_server


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(tmp_path / "weights"))
    return tmp_path / "weights"


def rows_of(output: str) -> dict[str, list[str]]:
    """Lines of a table in a pipe, by their first cell."""
    return {cells[0]: cells for line in output.splitlines() if len(cells := line.split("\t")) > 1}


def test_the_list_shows_existing_files_and_their_folder(cache: Path) -> None:
    cache.mkdir()
    (cache / NAMED_WEIGHTS["raft-things"].file_name).touch()
    result = CliRunner().invoke(app, ["weights"])
    assert result.exit_code == 0, result.output
    rows = rows_of(result.stdout)
    assert rows["name"] == ["name", "what", "labels", "cached", "licence", "file"]
    assert rows["raft-things"][3::2] == ["yes", "raft-things.pth"]
    assert rows["dino-vit-b8"][2:] == ["none", "no", "Apache-2.0 (facebookresearch/dino)", "dino_vitbase8_pretrain.pth"]
    assert set(NAMED_WEIGHTS) < set(rows)
    assert result.stdout.splitlines()[-1] == f"files belong in {cache}"


def test_a_name_is_fetched_and_a_rejection_says_what_to_do(
    cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save_state_dict({"weight": torch.randn(3)}, tmp_path / "w.safetensors")
    content = (tmp_path / "w.safetensors").read_bytes()
    with local_server() as server:
        server.files["w.safetensors"] = content
        entry = replace(NAMED_WEIGHTS["pwc-chairs"], url=server.url("w.safetensors"), saved_as="pwc.safetensors")
        monkeypatch.setitem(NAMED_WEIGHTS, "tiny", entry)
        fetched = CliRunner().invoke(app, ["weights", "tiny"])
        refused = CliRunner().invoke(app, ["weights", "tiny", "--sha256", "0" * 64])
    assert fetched.exit_code == 0, fetched.output
    digest = hashlib.sha256(content).hexdigest()
    assert rows_of(fetched.stdout)["tiny"] == ["tiny", "pwc", digest, str(cache / "pwc.safetensors")]
    assert refused.exit_code == 1
    assert f"has SHA-256 {digest}, expected {'0' * 64} (asked for)" in refused.stderr


def test_an_import_gives_a_name(cache: Path, tmp_path: Path) -> None:
    torch.save({"teacher": dino_full(dino_state()), "epoch": 1}, tmp_path / "checkpoint.pth")
    arguments = ["import-checkpoint", str(tmp_path / "checkpoint.pth"), "--register", "mine"]
    result = CliRunner().invoke(app, arguments)
    assert result.exit_code == 0, result.output
    rows = rows_of(result.stdout)
    assert rows["reference"] == ["reference", "mine"]
    assert fetch_weights("mine").sha256 == rows["sha256"][1]
    listed = rows_of(CliRunner().invoke(app, ["weights"]).stdout)["mine"]
    assert listed[1] == f"imported from {tmp_path / 'checkpoint.pth'}"
    assert listed[-1] == "imported/mine.safetensors"


@pytest.mark.slow
def test_an_imported_model_is_the_first_champion_with_a_record_of_it(
    cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GWM_HOME", str(tmp_path / "home"))
    for _ in range(2):
        result = CliRunner().invoke(app, ["import-checkpoint", str(MOTION_MODEL), "--register", "moving"])
        assert result.exit_code == 0, result.output
    (record,) = read_decisions("moving", load_settings())
    assert (record.kind, record.challenger, record.champion) == ("first model", "models:/moving/1", None)


def test_a_name_that_mlflow_would_reject_is_an_error_first(cache: Path) -> None:
    result = CliRunner().invoke(app, ["import-checkpoint", "absent.pth", "--register", "a/b"])
    assert result.exit_code == 1
    assert "model name 'a/b': expected letters" in result.stderr
