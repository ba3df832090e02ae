from __future__ import annotations

from pathlib import Path

import pytest

from tasks.dataset.recipe import Recipe
from tasks.dataset.snapshot import StoredVideo
from tasks.footage.search import FootageItem
from tasks.ingest.find import _lies_under, missing_sources, sources_to_look_for
from tasks.ingest.plan import WantedVideo

RECIPE = Recipe(schema_version=1)


def _stored(source: str, video_id: str) -> StoredVideo:
    return StoredVideo(
        video_id=video_id,
        recipe_hash=RECIPE.hash(),
        recipe=RECIPE,
        clip=source,
        source=source,
        width=8,
        height=8,
        shards=(),
    )


def _wanted(uri: str, video_id: str) -> WantedVideo:
    return WantedVideo(item=FootageItem(uri=uri, clip="clip", kind="video"), video_id=video_id)


@pytest.mark.parametrize(
    ("root", "source", "is_under"),
    [
        ("/f", "/f/a.mp4", True),
        ("/f", "/f/deep/er/a.mp4", True),
        ("/f", "/f2/a.mp4", False),
        ("/f/a.mp4", "/f/a.mp4", False),  # a file says nothing about others
        ("/f/*.mp4", "/f/a.mp4", True),
        ("/f/*.mp4", "/f/sub/a.mp4", False),
        ("/f/2024-*", "/f/2024-07/sub/a.mp4", True),  # a matched folder is searched
        ("s3://b/raw", "s3://b/raw/a.mp4", True),
        ("s3://b/raw", "s3://b/raw2/a.mp4", False),
        ("s3://b/*/raw", "s3://b/x/raw/a.mp4", True),
        ("s3://b/*/raw", "s3://b/x/other/a.mp4", False),
        ("/f/[2024]", "/f/[2024]/a.mp4", True),  # a folder of this name
        ("/f/[2024]", "/f/2/a.mp4", False),
    ],
)
def test_a_source_lies_under_a_given_one(
    root: str, source: str, is_under: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tasks.ingest.find.source_uri", str)  # which asks the server
    monkeypatch.setattr("tasks.ingest.find._is_gone", lambda uri: "*" in uri)  # the others are there
    assert _lies_under(root)(source) is is_under


def test_only_sources_that_may_be_gone_are_checked(tmp_path: Path) -> None:
    for folder in ("f", "mount"):
        (tmp_path / folder).mkdir()
    (tmp_path / "f/here.mp4").touch()
    footage = str(tmp_path / "f")
    mount = str(tmp_path / "mount")
    present = [
        _stored(f"{footage}/here.mp4", "H"),
        _stored(f"{footage}/gone.mp4", "G"),
        _stored("/other/y.mp4", "Y"),  # not under what was given
        _stored(f"{mount}/z.mp4", "Z"),  # under a given folder that led to nothing
        _stored("/other/moved.mp4", "M"),  # its bytes are elsewhere now
    ]
    wanted = [_wanted(f"{footage}/here.mp4", "H"), _wanted(f"{footage}/new.mp4", "M")]
    expected = (f"{footage}/gone.mp4", "/other/moved.mp4")
    assert sources_to_look_for([footage, mount], wanted, present) == expected
    assert missing_sources([footage, mount], wanted, present) == set(expected)


@pytest.mark.parametrize("error", [PermissionError, TimeoutError])
def test_a_source_that_can_not_be_asked_is_not_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: type[OSError]
) -> None:
    def refuse(self: object, path: str) -> None:
        raise error(path)

    monkeypatch.setattr("fsspec.implementations.local.LocalFileSystem.info", refuse)
    wanted = [_wanted("/f/new.mp4", "M")]
    present = [_stored("/f/old.mp4", "M")]
    assert sources_to_look_for([], wanted, present) == ("/f/old.mp4",)
    assert missing_sources([], wanted, present) == frozenset()
