"""An ingest reads only the footage that is new or has changed."""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import Any

import pytest
from aiobotocore.httpsession import AIOHTTPSession

from tasks.footage.identity import read_content
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.storage.location import location
from tests.tasks.support.small_footage import IN_THIS_PROCESS, RECIPE, pictures, write_clip
from tests.video_files import write_video


@pytest.fixture
def footage(tmp_path: Path) -> Path:
    """A video, a copy of it, a corrupt video and a folder of frames."""
    folder = write_clip(tmp_path / "footage/frames", 3, 0).parent
    shutil.copy(write_video(folder / "a.mp4", list(pictures(3, 1))), folder / "b.mp4")
    (folder / "corrupt.mp4").write_bytes(b"x" * 1000)
    return folder


def test_no_footage_is_downloaded_again(footage: Path, s3_root: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def ingest() -> tuple[list[str], int]:
        responses.clear()
        plan = prepare_ingest([remote.uri], f"{s3_root}/dataset", RECIPE)
        run_ingest(plan, f"{s3_root}/dataset", IN_THIS_PROCESS)
        return [video.reason for video in plan.videos], sum(size for method, _, size in responses if method == "GET")

    async def counted(session: AIOHTTPSession, request: Any) -> Any:
        response = await send(session, request)
        if request.url.endswith((".mp4", ".png")):
            responses.append((request.method, request.url, int(response.headers["Content-Length"])))
        return response

    responses = []
    send = AIOHTTPSession.send
    remote = location(s3_root) / "footage"
    for file in footage.rglob("*.*"):
        (remote / str(file.relative_to(footage))).write_bytes(file.read_bytes())
    total = sum(file.stat().st_size for file in footage.rglob("*.*"))
    monkeypatch.setattr(AIOHTTPSession, "send", counted)
    assert ingest()[1] > total
    settled = ["unchanged", "duplicate", "rejected_before", "unchanged"]
    assert ingest() == (settled, 0)
    assert not any(url.endswith(".png") for _, url, _ in responses)
    monkeypatch.setattr("tasks.footage.identity._MIN_LISTED", 2)
    assert (ingest(), responses) == ((settled, 0), [])

    (location(s3_root) / "dataset/source_hashes.v1.parquet").delete()  # as earlier releases left a dataset
    assert [ingest(), ingest()] == [(settled, total), (settled, 0)]

    (remote / "corrupt.mp4").write_bytes(b"y" * 1000)
    (remote / "frames/00001.png").write_bytes((footage / "frames/00000.png").read_bytes())
    assert ingest()[0] == ["unchanged", "duplicate", "new", "bytes_changed"]


def test_local_files_and_archives_are_hashed_once_for_each_change(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def num_hashed(source: object, **options: bool) -> int:
        read.clear()
        prepare_ingest([str(source)], str(dataset), RECIPE, **options)
        return len(read)

    read = []
    dataset = tmp_path / "dataset"
    monkeypatch.setattr(
        "tasks.ingest.hashes.read_content", lambda item, *_, **__: read.append(item) or read_content(item)
    )
    assert (num_hashed(footage, read_only=True), dataset.exists()) == (4, False)
    member = f"zip://a.mp4::{shutil.make_archive(str(tmp_path / 'all'), 'zip', footage)}"
    assert [num_hashed(source) for source in (footage, member, footage, member)] == [4, 1, 0, 0]

    before = (footage / "corrupt.mp4").stat()
    (footage / "corrupt.mp4").write_bytes(b"y" * 1000)
    os.utime(footage / "corrupt.mp4", ns=(before.st_atime_ns, before.st_mtime_ns))
    shutil.make_archive(str(tmp_path / "all"), "zip", footage)
    assert [num_hashed(source) for source in (footage, member, footage)] == [1, 1, 0]

    os.truncate(dataset / "source_hashes.v1.parquet", 100)
    assert [num_hashed(footage), num_hashed(footage)] == [4, 0]
