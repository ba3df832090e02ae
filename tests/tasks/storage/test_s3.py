"""S3 against a real server: its settings, the errors of wrong ones, and a server that is killed during an upload."""

from __future__ import annotations

import os
import pickle
import signal
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
import ray

from tasks.base.errors import StorageError
from tasks.base.settings import S3Setting, job_environment, s3_setting
from tasks.storage import filesystems
from tasks.storage.filesystems import fsspec_view, storage_options
from tasks.storage.location import Location, location, prove_writable
from tests.s3_server import S3Server


def test_the_setting_comes_from_the_variables_of_every_aws_client() -> None:
    setting = s3_setting({"AWS_ENDPOINT_URL": "http://127.0.0.1:9000"})
    assert setting == S3Setting(endpoint="http://127.0.0.1:9000", region="us-east-1")
    both = {"AWS_ENDPOINT_URL": "http://one", "AWS_ENDPOINT_URL_S3": "http://two", "AWS_DEFAULT_REGION": "eu-north-1"}
    assert s3_setting(both) == S3Setting(endpoint="http://two", region="eu-north-1")
    assert s3_setting({}) == S3Setting(endpoint=None, region=None)


@pytest.mark.parametrize("endpoint", ["127.0.0.1:9000", "s3://bucket", "http://", "http://user:hidden@host:9000"])
def test_an_endpoint_must_be_an_address_without_password(endpoint: str) -> None:
    with pytest.raises(StorageError, match="expected") as caught:
        s3_setting({"AWS_ENDPOINT_URL": endpoint})
    assert "hidden" not in str(caught.value)


def test_workers_get_the_address_but_never_the_key(ray_cluster: None, s3_root: str) -> None:
    credentials = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "hidden", "AWS_SESSION_TOKEN": "hidden"}
    assert job_environment({**credentials, "AWS_REGION": "eu-north-1"}) == {"AWS_REGION": "eu-north-1"}
    assert job_environment({**credentials, "AWS_ENDPOINT_URL": "http://ceph:9000"}) == {
        "AWS_ENDPOINT_URL": "http://ceph:9000",
        "AWS_REGION": "us-east-1",
        "AWS_REQUEST_CHECKSUM_CALCULATION": "when_required",  # Ceph answers 411 without it
        "AWS_RESPONSE_CHECKSUM_VALIDATION": "when_required",
    }
    (location(s3_root) / "file").write_bytes(b"here")

    @ray.remote
    def read(place: Location) -> tuple[bytes, str | None]:
        return place.read_bytes(), os.environ.get("AWS_REQUEST_CHECKSUM_CALCULATION")

    assert ray.get(read.remote(location(s3_root) / "file")) == (b"here", "when_required")


def test_no_handle_holds_the_key(s3_root: str) -> None:
    place = location(s3_root)
    filesystem, _ = fsspec_view(s3_root)
    handles = [place, storage_options(s3_root), s3_setting(), filesystem.storage_options, vars(filesystem)]
    pickled = [pickle.dumps(handle) for handle in (place, place.filesystem, filesystem)]
    secret = os.environ["AWS_SECRET_ACCESS_KEY"]
    assert not [handle for handle in handles if secret in repr(handle)]
    assert not [data for data in pickled if secret.encode() in data]


WRONG: list[tuple[dict[str, str | None], str, str]] = [
    ({"AWS_SECRET_ACCESS_KEY": "hidden-other-key"}, "", "secret key does not belong to the access key"),
    ({"AWS_ACCESS_KEY_ID": "nobody:nobody"}, "", "does not know the access key|does not belong|refuses"),
    ({"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}, "", "no credentials; set AWS_ACCESS_KEY_ID"),
    ({}, "no-such-bucket", "no such bucket"),
    ({"AWS_ENDPOINT_URL": "http://127.0.0.1:1"}, "", "is the server running, and AWS_ENDPOINT_URL its address"),
]
USES: list[Callable[[str], object]] = [lambda uri: prove_writable(location(uri)), storage_options, fsspec_view]


@pytest.mark.parametrize(("changes", "bucket", "message"), WRONG, ids=[message for _, _, message in WRONG])
def test_a_wrong_setting_is_named(
    s3_root: str, monkeypatch: pytest.MonkeyPatch, changes: dict[str, str | None], bucket: str, message: str
) -> None:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")  # it would be asked for credentials
    for name, value in changes.items():
        monkeypatch.delenv(name) if value is None else monkeypatch.setenv(name, value)
    filesystems._probe_bucket.cache_clear()
    filesystems._arrow_s3.cache_clear()  # a client keeps the credentials it was made with
    try:
        for use in USES:
            with pytest.raises(StorageError, match=message) as caught:
                use(f"s3://{bucket}/data" if bucket else s3_root)
            assert "hidden" not in str(caught.value)
    finally:
        filesystems._arrow_s3.cache_clear()


@pytest.mark.slow
def test_a_server_that_is_killed_during_uploads_keeps_whole_files_only(
    s3_store: S3Server, s3_root: str, tmp_path: Path
) -> None:
    # two parts
    folder = location(s3_root)
    data = os.urandom(24 << 20)
    (tmp_path / "shard").write_bytes(data)
    (folder / "before").write_bytes(b"kept")

    def upload() -> None:
        (folder / "uploaded").upload_new(tmp_path / "shard")
        (folder / "written").write_bytes(data)

    with ThreadPoolExecutor(1) as pool:
        os.kill(s3_store.pid, signal.SIGSTOP)  # so that no upload can end before the server does
        running = pool.submit(upload)
        time.sleep(0.2)
        s3_store.kill()
        s3_store.start()
        with suppress(StorageError):  # it retries for half a minute, which a busy machine may need to start a server
            running.result()
    assert all(place.read_bytes() in (b"kept", data) for place in folder.list())
    upload()
    assert [place.name for place in folder.list()] == ["before", "uploaded", "written"]
    assert (folder / "uploaded").read_bytes() == (folder / "written").read_bytes() == data


def test_a_long_lived_process_sees_new_files_of_others(s3_root: str) -> None:
    filesystem, path = fsspec_view(s3_root)
    for name, expected in (("first", ["first"]), ("second", ["first", "second"])):
        with location(s3_root).filesystem.open_output_stream(f"{path}/{name}") as stream:  # another client: pyarrow
            stream.write(b"x")
        assert [entry.rsplit("/")[-1] for entry in filesystem.ls(path, detail=False)] == expected
