"""Which parts of a URI are secret, and that only the process that was given them can restore them."""

from __future__ import annotations

import pickle
import re
import traceback

import pytest

from tasks.base.credentials import conceal, conceal_credentials, is_concealed, redact, redacted_errors, reveal
from tasks.base.errors import StorageError
from tasks.experiment.config import resolve_experiment
from tasks.storage.filesystems import fsspec_view

SECRET = [
    "rtsp://admin:hush1@camera.test:554/stream1",
    "RTSP://admin:hush1@hush2@camera.test/stream1",
    "rtsp://admin:hush1/hush2#hush3?hush4@camera.test",
    "rtsp://admin:hush1@hush2/hush3@camera.test/stream1",
    "rtsp://first.last:12/hush1@camera.test/stream1",
    "rtsp://admin:hush1 hush2'%zz::hush3@camera.test/stream1",
    "rtsp:/admin:hush1@camera.test/stream1",  # after pathlib
    "rtsp://camera.test/user=admin_password=hush1_channel=1_stream=0.sdp",
    "rtmp://camera.test/live/hush1",
    "srt://camera.test:9000?mode=caller&passphrase=hush1",
    "https://hush1@camera.test/a.mp4",
    "https://hush1:x-oauth-basic@camera.test/a.mp4",
    "https://ann:123/hush1@camera.test/a.mp4",
    "https://ann:hush1@hush2/hush3@camera.test/a.mp4",
    "http://camera.test/video.cgi?user=ann&pwd=hush1#hush2",
    "https://camera.test/a.mp4?X-Amz-Credential=hush1%2F&X-Amz-Security-Token=hush2&X-Amz-Signature=hush3",
    "https://camera.test/a.mp4?AWSAccessKeyId=hush1&Signature=hush2/hush3%3D&Expires=1",
    "https://camera.test/a.mp4?X-Goog-Signature=hush1",
    "https://camera.test/a.mp4?sv=2024-11-04&sp=r&sig=hush1",
    "https://camera.test/a.mp4?key=hush1&api_key=hush2&access_token=hush3",
    "https://camera.test/a.mp4#access_token=hush1",
    "https://camera.test/get?from=ftp%3A%2F%2Fann%3Ahush1%40other%2Fa.mp4",
    "s3://hush1:hush2/hush3+hush4@camera.test/a.mp4",
    "sftp://ann:hush1@camera.test/a.mp4",
    "simplecache::zip://a.mp4::ftp://ann:hush1@camera.test/b.zip",
    "postgresql+psycopg2://ann:hush1#hush2@camera.test:5432/mlflow?sslpassword=hush3",
    "mssql+pyodbc://camera.test/?odbc_connect=UID%3Dann%3BPWD%3Dhush1",
    "https://camera.test/s/hush1/download",
    "https://camera.test/file/bot123:hush1/a.mp4",
    "https://camera.test/hush1",
    "https://camera.test:8000/ann@hush1.com//hush2/",
    "https://camera.test/a.mp4?k=hush1&t=hush2&s=hush3&hm=hush4&oh=hush5&token=hush6",
    "https://camera.test/a.mp4?hush1#hush2==",
    "https://camera.test/a.mp4;id=hush1",
    "zip://a.mp4::https://camera.test/hush1/b.zip",
    "rtsps://camera.test:7441/hush1aBcDeFgHiJkL?k=hush2",
]
PUBLIC = [
    "/data/ann:bob@home/a.mp4?token=1",
    "file:///data/a@b/c.mp4?key=1",
    "models:/gwm@champion",
    "hf://owner/name@1234abc/model.safetensors",
    "s3://bucket/key=1/a&sig=2/frame@2x_??.png",
    "http://store:9000/a@2x.mp4",
    "https://host.test/a.mkv#stream=1",
    "https://github.com/owner/name/releases/download/v1/weights.pth",
    "http://[::1]:8000/a.mp4",
    "sftp://ann@host.test/a.mp4",
    "abfs://container@account.dfs.core.windows.net/a.mp4",
    "zip://a@b.mp4::/data/b.zip",
    "sqlite:////data/ann@home/mlflow.db",
    "rtsp://host.test/cam/realmonitor?channel=1&subtype=0",
]


@pytest.mark.parametrize("uri", SECRET)
def test_a_secret_is_concealed_and_restored(uri: str) -> None:
    if " " not in uri:  # in a message, only a known URI can include a space
        assert "hush" not in redact(f"can not read '{uri}': gone")
    hidden = conceal(uri)
    assert "hush" not in hidden + redact(f"can not read {uri}, try again")
    assert "camera.test" in hidden
    assert conceal(hidden) == redact(hidden) == hidden
    assert reveal(hidden) == uri


@pytest.mark.parametrize("uri", PUBLIC)
def test_other_uris_and_paths_are_unchanged(uri: str) -> None:
    assert conceal(uri) == redact(uri) == uri


def test_a_token_tells_sources_apart_and_a_password_leaves_no_hash() -> None:
    assert conceal("https://a.test/get?key=1") != conceal("https://a.test/get?key=2")
    assert conceal("https://ann:1@a.test/x?password=1") == conceal("https://ann:2@a.test/x?password=2")
    uris = ["https://ann:1@a.test/x?password=1", "https://ann:2@a.test/y?password=2"]
    assert [reveal(each) for each in [conceal(uri) for uri in uris]] == uris


def test_a_web_address_keeps_its_host_and_file_name_and_its_identity_in_earlier_records() -> None:
    uri = "https://ann:pw@a.test/s/Hush1234/a.mp4?v=2&token=abc"
    stored = conceal_credentials(uri)
    assert "/s/Hush1234/a.mp4?v=2&token=REDACTED" in stored
    assert conceal(stored) == conceal(uri) != conceal(uri.replace("/s/", "/t/"))
    assert re.fullmatch(r"https://M@a.test/M/a.mp4\?v=M&token=M", re.sub(r"REDACTED-\w+", "M", conceal(uri)))
    assert "Hush" not in redact("Max retries exceeded with url: /s/Hush1234/a.mp4")


def test_messages_keep_their_links_to_the_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_MLFLOW_TRACKING_URI", "http://mlflow.test:5000")
    links = "see http://mlflow.test:5000/#/experiments/1 and http://127.0.0.1:1/runs/flow-run/17"
    assert redact(links) == links


def test_a_record_can_not_send_a_secret_to_another_host() -> None:
    moved = conceal("https://a.test/x?token=hush1").replace("a.test", "b.test")
    assert reveal(moved) == moved
    with pytest.raises(StorageError, match="set GWM_SECRET_URIS to the complete URI"):
        fsspec_view(moved)


def test_another_process_gets_secrets_from_a_pickle_or_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    uris = [f"https://a.test/{name}?token=hush-{name}" for name in ("pickled", "weights", "variable", "unknown")]
    experiment = resolve_experiment({"name": "any"}, [f"refinement.feature_weights={uris[1]}"])
    assert "hush" not in experiment.model_dump_json()
    hidden = [conceal(uri) for uri in uris]
    sent = pickle.dumps((conceal(uris[0]), experiment))
    monkeypatch.setattr("tasks.base.credentials._secrets", {})  # as in a new process
    monkeypatch.setenv("GWM_SECRET_URIS", f"https://b.test/other?key=1 {uris[2]}")
    pickle.loads(sent)
    *known, unknown = map(reveal, hidden)
    assert known == uris[:3]
    assert is_concealed(unknown)


def test_chained_errors_lose_secrets_and_keep_their_types() -> None:
    uri = "".join(["https://a.test/x?sig=", "hush1"])  # a traceback quotes source lines

    class OpaqueError(Exception):
        def __str__(self) -> str:
            return f"403 from {uri}"

    missing = FileNotFoundError(2, "gone", uri)
    missing.__cause__ = OpaqueError()
    with pytest.raises(KeyError) as caught, redacted_errors():
        raise KeyError(uri) from missing
    text = "".join(traceback.format_exception(caught.value))
    assert "hush1" not in text
    assert "OpaqueError: 403 from https://a.test/x?sig=REDACTED" in text
    assert caught.value.__cause__ is missing


@pytest.mark.parametrize("name", ["https_proxy", "GWM_RAY_ADDRESS", "GWM_MLFLOW_TRACKING_URI"])
def test_a_password_in_a_variable_is_removed_without_its_uri(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, f"ann:hush%21{name}@server.test:3128")
    assert "hush" not in redact(f"no answer from ann:hush%21{name}@server.test:3128; wrong password 'hush!{name}'")
