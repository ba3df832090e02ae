"""NAS shares, camera cards and photo libraries give their videos and nothing else."""

from __future__ import annotations

import shutil

import cv2
import numpy as np
import pytest

from tasks.base.errors import InputError
from tasks.base.options import IngestPolicy
from tasks.dataset.catalog import open_dataset
from tasks.footage.albums import find_albums
from tasks.footage.discovery import discover
from tasks.footage.search import ALBUMS, EXCLUDED, HOUSEKEEPING, OWN_EXPORTS
from tasks.ingest.ingest import prepare_ingest
from tasks.inspection.export import export_dataset
from tasks.storage.location import location
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.small_footage import RECIPE, ingest_here, write_clip


def touch(root, *names):
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(name)


def plan(source, tmp_path, **policy):
    return prepare_ingest([str(source)], str(tmp_path / "dataset"), RECIPE, policy=IngestPolicy(**policy))


def write_album(folder):
    folder.mkdir(parents=True)
    for seed in range(6):
        rng = np.random.default_rng(seed)
        photo = cv2.resize(rng.normal(rng.uniform(40, 210, 3), 20, (18, 32, 3)), (160, 90))
        cv2.imwrite(str(folder / f"IMG_{seed}.jpg"), photo.clip(0, 255).astype(np.uint8))


@pytest.mark.parametrize("pattern", ["", "**/*.mp4", "*"])
def test_thumbnails_proxies_and_deleted_files_are_skipped_and_counted(tmp_path, pattern):
    touch(tmp_path, "a.mp4", "sub/b.mp4", "@eaDir/a.mp4/FILM_M.mp4", "sub/#recycle/c.mp4", "PRIVATE/M4ROOT/SUB/d.mp4")
    found = discover([str(tmp_path / pattern)])
    assert [item.clip for item in found.items] == ["a", "b"]
    assert found.ignored_files == {HOUSEKEEPING: 3}
    assert not found.rejections
    assert len(discover([str(tmp_path / "sub/#recycle")]).items) == 1


@pytest.mark.parametrize("glob", ["drafts", "drafts/", "**/drafts/**", "2024/d*", "*_SMALL.mp4", "drafts/*"])
def test_exclude_takes_globs(tmp_path, glob):
    touch(tmp_path, "videos/2024/a.mp4", "videos/2024/drafts/a_small.mp4")
    planned = plan(tmp_path / "videos", tmp_path, exclude=(glob,))
    assert [video.clip for video in planned.videos] == ["a"]
    assert planned.ignored_files == {EXCLUDED: 1}


@pytest.mark.parametrize("pattern", ["", "*.mp4"])
def test_excluding_everything_is_named_as_the_reason(tmp_path, pattern):
    touch(tmp_path, "a.mp4")
    with pytest.raises(InputError, match="only matches of --exclude"):
        discover([str(tmp_path / pattern)], exclude=["*"])


def test_an_album_is_skipped_unless_it_is_named(tmp_path, caplog):
    write_album(tmp_path / "library/june")
    with pytest.raises(InputError, match="photos that are no sequence"):
        plan(tmp_path / "library", tmp_path)
    write_clip(tmp_path / "library/burst", 3, 1)
    planned = plan(tmp_path / "library", tmp_path)
    assert [video.clip for video in planned.videos] == ["burst"]
    assert planned.ignored_files == {ALBUMS: 1}
    assert len(plan(tmp_path / "library/june", tmp_path).videos) == 1
    assert "show different scenes" in caplog.text


@pytest.mark.shared
@pytest.mark.slow
def test_real_time_lapses_are_no_albums_but_one_frame_of_each_is(tmp_path):
    (tmp_path / "album").mkdir()
    for sequence in shared_or_skip(SHARED / "data/davis16/JPEGImages/480p").iterdir():
        (tmp_path / sequence.name).mkdir()
        for frame in sorted(sequence.iterdir())[::10]:
            shutil.copy(frame, tmp_path / sequence.name)
        shutil.copy(frame, tmp_path / f"album/{sequence.name}.jpg")
    assert find_albums(discover([str(tmp_path)]).items) == {str(tmp_path / "album")}


def test_an_export_among_the_footage_adds_nothing_but_can_be_named(tmp_path):
    write_clip(tmp_path / "videos/fox", 3, 1)
    dataset = ingest_here(tmp_path / "videos", str(tmp_path / "dataset"))
    export_dataset(open_dataset(dataset), location(tmp_path / "videos/export"), output="frames")
    for pattern in ("", "*"):
        planned = plan(tmp_path / "videos" / pattern, tmp_path)
        assert not planned.to_ingest
        assert planned.ignored_files == {OWN_EXPORTS: 1}
    assert len(plan(tmp_path / "videos/export", tmp_path).videos) == 1


def test_videos_below_an_empty_mount_point_are_not_pruned(tmp_path, caplog):
    write_clip(tmp_path / "videos/fox", 2, 1)
    write_clip(tmp_path / "videos/usb/may/hare", 2, 2)
    ingest_here(tmp_path / "videos", str(tmp_path / "dataset"))
    shutil.rmtree(tmp_path / "videos/usb/may")
    assert not plan(tmp_path / "videos", tmp_path, prune=True).gone
    assert "videos/usb is empty" in caplog.text
    (tmp_path / "videos/usb").rmdir()
    assert [video.clip for video in plan(tmp_path / "videos", tmp_path, prune=True).gone] == ["hare"]
