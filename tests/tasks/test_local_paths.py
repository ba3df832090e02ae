"""Results name no local folder, and their footage is found all the same."""

from __future__ import annotations

import json
import tempfile

import pytest

from tasks.base.errors import FootageError
from tasks.base.local_paths import hide_path, remember_paths, restore_path, without_folders
from tasks.segmentation.provenance import read_chunk
from tasks.segmentation.results.relink import footage_of
from tests.tasks.support.two_squares import segmented, write_video


@pytest.mark.parametrize("place", ["/data/ann/a.mp4", "../ann/model", "file:///ann/m", "zip://in/a.mp4::/ann/b.zip"])
def test_a_folder_is_hidden_and_only_its_home_restores_it(place):
    hidden = hide_path(place)
    assert "ann" not in hidden
    assert hide_path(hidden) == restore_path(hidden) == hidden
    remember_paths([place])
    assert restore_path(hidden) == place


@pytest.mark.parametrize("place", ["realtime", "models:/gwm/1", "s3://bucket/a.mp4", "zip://a.mp4::s3://bucket/b.zip"])
def test_other_places_stay(place):
    assert hide_path(place) == place


def test_a_message_loses_its_folders():
    message = "/data/ann lee/a.mp4 leads to /srv/nas/b.mp4, out of /data/ann lee; see https://a.test/b/c"
    expected = ".../a.mp4 leads to .../b.mp4, out of .../; see https://a.test/b/c"
    assert without_folders(message, "/data/ann lee/a.mp4") == expected


def test_no_file_of_a_result_names_a_folder(tmp_path, monkeypatch):
    video = write_video(tmp_path / "a client/day/a.mp4", 3)
    (video.parent / "broken.mp4").touch()
    out = segmented([video.parent], tmp_path / "far/away/out", "coco", "csv", "green")
    for file in filter(lambda path: path.is_file(), out.rglob("*")):
        assert not [word for word in ("a client", str(tmp_path)) if word.encode() in file.read_bytes()], file
    assert footage_of(out / "a").uri == read_chunk((out / "a/masks/00000.png").read_bytes(), "").source == str(video)
    monkeypatch.setenv("GWM_HOME", tempfile.mkdtemp(dir=tmp_path))
    with pytest.raises(FootageError, match="in no folder that this GWM_HOME knows"):
        footage_of(out / "a")
    written = (out / "a/result.json").stat().st_mtime_ns
    segmented([video], out)
    assert (out / "a/result.json").stat().st_mtime_ns == written
    assert footage_of(out / "a").uri == str(video)


def test_a_result_with_the_path_of_an_earlier_release_is_reused(tmp_path):
    out = segmented([video := write_video(tmp_path / "a.mp4", 3)], tmp_path / "out")
    record = json.dumps(json.loads((out / "a/result.json").read_text()) | {"source": str(video)})
    (out / "a/result.json").write_text(record)
    segmented([video], out)
    assert [file.read_text() for file in out.glob("*/result.json")] == [record]
