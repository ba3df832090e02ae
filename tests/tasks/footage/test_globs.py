"""Globs match what they match in fsspec."""

import shutil
from unittest.mock import Mock

import pytest

from tasks.footage.files import child_uri, list_matches
from tasks.storage.filesystems import fsspec_view
from tasks.storage.location import location

FILES = ("a1.mp4", "a10.mp4", ".hidden.mp4", "b.txt", "day/a2.mp4", "day/late/a3.mp4", "night/c.mp4")
PATTERNS = ("*", "*.mp4", "a?.mp4", "[dn]*", "*/*.mp4", "*/late/*", "**/a*.mp4", "day/**", "none/*", "b.txt/*")


@pytest.mark.slow
@pytest.mark.parametrize("store", ["disk", "memory", "s3", "zip"])
def test_matches_are_those_of_fsspec(store, tmp_path, request):
    root = {"memory": f"memory://{tmp_path.name}"}.get(store, str(tmp_path / "footage"))
    root = request.getfixturevalue("s3_root") if store == "s3" else root
    for name in FILES:
        (location(root) / name).write_bytes(b"x")
    if store == "disk":
        (tmp_path / "footage/day/round").symlink_to(root)
    form = f"zip://%s::{shutil.make_archive(root, 'zip', root)}" if store == "zip" else f"{root}/%s"
    for pattern in (form % each for each in PATTERNS):
        filesystem, path = fsspec_view(pattern)
        expected = {child_uri(pattern, match): filesystem.isdir(match) for match in filesystem.glob(path)}
        assert dict(list_matches(pattern)) == expected, pattern
    assert len(list_matches(form % "**/a*.mp4")) == 4


def test_a_store_that_refuses_is_not_taken_for_empty(tmp_path, monkeypatch):
    for driver in ("local.LocalFileSystem", "memory.MemoryFileSystem"):
        monkeypatch.setattr(f"fsspec.implementations.{driver}.ls", Mock(side_effect=PermissionError))
    assert list_matches(f"{tmp_path}/*.mp4") == []
    with pytest.raises(PermissionError):
        list_matches("memory://videos/*.mp4")
