"""What a worker concludes from its own disk. Replacing a folder by an empty one stands for another machine."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tasks.base.errors import ConfigError
from tasks.compute.shared_paths import marked_folders, read_paths, require_visible


def replace_by_empty(folder: Path) -> None:
    shutil.rmtree(folder)
    folder.mkdir()


def test_a_folder_of_the_same_name_is_not_taken_for_the_drivers(tmp_path: Path) -> None:
    with marked_folders({"the output": str(tmp_path / "out"), "the runs": "memory://runs"}) as paths:
        require_visible(paths)
    assert list((tmp_path / "out").iterdir()) == []
    with marked_folders({"the output": str(tmp_path / "out")}) as paths:
        replace_by_empty(tmp_path / "out")
        with pytest.raises(ConfigError, match=f"does not see the output {tmp_path}/out: expected storage"):
            require_visible(paths)


def test_missing_footage_is_named_but_one_deleted_video_is_no_missing_mount(tmp_path: Path) -> None:
    videos = [tmp_path / "site" / f"{number}.mp4" for number in range(3)]
    videos[0].parent.mkdir()
    for video in videos:
        video.touch()
    paths = read_paths("the footage", [*map(str, videos), f"{tmp_path}/gone/a.mp4", "s3://bucket/a.mp4", "scenes:2"])
    videos[0].unlink()
    require_visible(paths)
    folder = read_paths("the dataset", [str(tmp_path / "site")])
    replace_by_empty(tmp_path / "site")
    with pytest.raises(ConfigError, match=f"the footage {tmp_path}/site or the dataset {tmp_path}/site:"):
        require_visible(paths + folder)
