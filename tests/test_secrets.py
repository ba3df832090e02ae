"""Footage behind a secret is read, and no output, result or log repeats the secret."""

from __future__ import annotations

import hashlib
import logging
import traceback
from collections.abc import Iterator
from pathlib import Path

import pytest
from PIL import Image
from typer.testing import CliRunner

import gwm
from pipelines.cli import app
from tasks.base.credentials import conceal
from tasks.segmentation.results.finished import cache_key
from tasks.segmentation.results.relink import footage_of
from tests.tasks.support.local_server import local_server

SECRET = "hush-6f1d2c"


@pytest.fixture
def url(tmp_path: Path) -> Iterator[str]:
    """The address of an image that the server has only with the signature."""
    Image.effect_noise((64, 48), 50).save(tmp_path / "original.png")
    with local_server() as server:
        server.files[f"a.png?sig={SECRET}"] = (tmp_path / "original.png").read_bytes()
        yield server.url(f"a.png?sig={SECRET}")


def test_results_have_no_secret_and_a_copy_replaces_it(
    url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = CliRunner().invoke(app, ["segment", url, f"{url}-expired", "--out", str(tmp_path / "out")])
    assert done.exit_code == 0, done.output
    assert "HTTP status 404" in done.output
    assert SECRET not in done.output
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert tmp_path / "out/a/masks/00000.png" in files
    assert [path for path in files if SECRET.encode() in path.read_bytes() + bytes(path)] == []
    monkeypatch.setattr("tasks.base.credentials._secrets", {})  # as in a later command
    assert footage_of(tmp_path / "out/a").uri == str(tmp_path / "original.png")
    (tmp_path / "original.png").unlink()
    with pytest.raises(gwm.FootageError, match="set GWM_SECRET_URIS"):
        footage_of(tmp_path / "out/a")


@pytest.mark.slow
@pytest.mark.parametrize("argument", ["source", "out", "model"])
def test_a_traceback_has_no_secret(argument: str, url: str) -> None:
    with pytest.raises(gwm.GwmError) as caught:
        gwm.segment(**{"source": url, argument: f"{url}-expired"})
    assert SECRET not in "".join(traceback.format_exception(caught.value))


def test_a_live_stream_gets_advice_to_record_it() -> None:
    with pytest.raises(gwm.InputError, match=r"live stream.*ffmpeg -i") as caught:
        gwm.segment(f"rtsp://admin:{SECRET}@127.0.0.1/stream1")
    assert SECRET not in str(caught.value)


def test_logs_and_flow_parameters_have_no_secret(url: str) -> None:
    from pipelines.segment import segment_footage

    error = (OSError, OSError(url), None)
    record = logging.getLogger().makeRecord("library", logging.ERROR, "", 0, "%s failed", (url,), error)
    assert logging.Formatter().format(record).count("sig=REDACTED") == 2
    assert "sig=REDACTED" in segment_footage.serialize_parameters({"inputs": [url]})["inputs"][0]


def test_a_result_keeps_the_cache_key_of_releases_that_stored_the_secret(url: str) -> None:
    assert cache_key(conceal(url), 1) == hashlib.sha256(repr((url, 1)).encode()).hexdigest()
