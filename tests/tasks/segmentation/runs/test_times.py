"""The times of a sequence of images come from its files or from the user, or they are marked as assumed."""

from __future__ import annotations

import csv
import json

import pytest
from PIL import ExifTags, Image

from tasks.base.errors import FootageError, InputError
from tasks.base.options import ObjectOptions
from tasks.footage.frames import DecodeOptions
from tests.tasks.segmentation.runs.test_segment import read_video
from tests.tasks.support.moving_square import square_clip
from tests.tasks.support.two_squares import segmented, write_video

FRAMES = [Image.fromarray(frame) for frame in square_clip(4)[0]]
AT_24 = [0, 0.0417, 0.0833, 0.125]
OME = '<OME><Image><Pixels ID="0" SizeC="{}" SizeZ="1" SizeT="{}" TimeIncrement="250" TimeIncrementUnit="ms"/>'


def write_stills(folder, moments):
    """Each moment is a time, and optionally its fraction of a second and its offset."""
    folder.mkdir()
    tags = (ExifTags.Base.DateTimeOriginal, ExifTags.Base.SubsecTimeOriginal, ExifTags.Base.OffsetTimeOriginal)
    for number, (frame, moment) in enumerate(zip(FRAMES, moments, strict=True)):
        exif = Image.Exif()
        time, *rest = moment.split(" ")
        exif.get_ifd(ExifTags.IFD.Exif).update(zip(tags, (f"2026:10:25 {time}", *rest), strict=False))
        frame.copy().save(folder / f"{number}.jpg", exif=exif, quality=95)
    return folder


def write_stack(path, description):
    FRAMES[0].save(path, save_all=True, append_images=FRAMES[1:], description=description)
    return path


def timing(source, **decode):
    """Return the times in objects.csv, the assumed rate, and the notices."""
    result = segmented([source], source.parent / "out", "csv", decode=DecodeOptions(**decode)) / source.stem
    record = json.loads((result / "result.json").read_text())
    rows = csv.DictReader((result / "objects.csv").read_text("utf-8-sig").splitlines())
    return [float(row["time_seconds"]) for row in rows], record["assumed_frame_rate"], " ".join(record["notices"])


@pytest.mark.parametrize(
    ("moments", "times"),
    [
        (["09:00:00 00", "09:00:00 5", "09:00:01 25", "21:00:00"], [0, 0.5, 1.25, 43200]),
        (["02:30:00 0 +02:00", "02:00:00 0 +01:00", "02:00:00 0 +01:00", "02:30:00 0 +01:00"], [0, 1800, 1800, 3600]),
    ],
)
def test_photos_have_the_times_of_their_exif_and_still_play_as_a_film(tmp_path, moments, times):
    assert timing(write_stills(tmp_path / "stills", moments)) == (times, None, "")
    assert read_video(tmp_path / "out/stills/overlay.mp4")[1] == pytest.approx(AT_24, abs=1e-3)


@pytest.mark.parametrize("seconds", [("00",) * 4, ("00", "02", "01", "03"), ("00", "01", "??", "03")])
def test_times_that_are_equal_out_of_order_or_missing_are_replaced_by_a_rate_that_is_named(tmp_path, seconds):
    times, rate, notices = timing(write_stills(tmp_path / "stills", [f"09:00:{each}" for each in seconds]))
    assert (times, rate) == (AT_24, 24)
    assert "24 frames per second are assumed" in notices


def test_a_stated_rate_replaces_the_times_of_a_finished_result_until_it_is_withdrawn(tmp_path):
    stills = write_stills(tmp_path / "stills", [f"09:00:0{second}" for second in range(4)])
    assert timing(stills)[0] == [0, 1, 2, 3]
    assert timing(stills, assumed_frame_rate=4) == ([0, 0.25, 0.5, 0.75], 4, "")
    assert read_video(tmp_path / "out/stills/overlay.mp4")[1] == pytest.approx([0, 0.25, 0.5, 0.75])
    assert timing(stills, assumed_frame_rate=24)[0] == AT_24
    assert timing(stills)[0] == [0, 1, 2, 3]


@pytest.mark.parametrize("name", ["film.mp4", "film.png"])
def test_a_stated_rate_replaces_that_of_a_video_until_it_is_withdrawn(tmp_path, name):
    if name == "film.png":
        FRAMES[0].save(tmp_path / name, save_all=True, append_images=FRAMES[1:], duration=100)
    else:
        write_video(tmp_path / name, 4)
    own = timing(tmp_path / name)
    assert own == ([0, 0.1, 0.2, 0.3] if name == "film.png" else AT_24, None, "")
    assert timing(tmp_path / name, assumed_frame_rate=25) == ([0, 0.04, 0.08, 0.12], 25, "")
    assert read_video(tmp_path / "out/film/overlay.mp4")[1] == pytest.approx([0, 0.04, 0.08, 0.12])
    assert timing(tmp_path / name) == own


def test_a_rate_for_a_photo_is_refused(tmp_path):
    FRAMES[0].save(tmp_path / "photo.png")
    with pytest.raises(InputError, match="frame rate of 5 and only single photos"):
        timing(tmp_path / "photo.png", assumed_frame_rate=5)


@pytest.mark.parametrize(
    ("minutes", "min_seconds", "num_objects"),
    [((0, 1, 2, 3), 240.0, 1), ((0, 1, 2, 3), 241.0, 0), ((0, 1, 50, 51), 241.0, 0)],
)
def test_min_seconds_counts_the_times_at_which_photos_were_taken(tmp_path, minutes, min_seconds, num_objects):
    stills = write_stills(tmp_path / "stills", [f"09:{each:02d}:00" for each in minutes])
    out = segmented([stills], tmp_path / "out", limits=ObjectOptions(min_seconds=min_seconds))
    assert len(json.loads((out / "stills/result.json").read_text())["objects"]) == num_objects


@pytest.mark.parametrize(
    ("description", "times", "rate"),
    [
        ("ImageJ=1.54f\nimages=4\nframes=4\nfinterval=0.5\n", [0, 0.5, 1, 1.5], None),
        ("ImageJ=1.54f\nimages=4\nslices=4\nfinterval=2\ntunit=min\n", [0, 120, 240, 360], None),
        (OME.format(3, 4), [0, 0.25, 0.5, 0.75], None),
        ('{"shape": [4, 72, 96, 3]}', AT_24, 24),
        ("", AT_24, 24),
    ],
)
def test_a_stack_has_the_interval_of_its_description(tmp_path, description, times, rate):
    assert timing(write_stack(tmp_path / "stack.tif", description))[:2] == (times, rate)


@pytest.mark.parametrize(
    "description",
    [
        "ImageJ=1.54f\nimages=4\nchannels=2\nframes=2\n",
        "ImageJ=1.54f\nimages=4\nslices=2\nframes=2\n",
        OME.format(6, 2),
        '{"shape": [2, 2, 72, 96, 3]}',
    ],
)
def test_channels_and_slices_are_not_frames(tmp_path, description):
    with pytest.raises(FootageError, match="has 2 channels or slices for each moment"):
        timing(write_stack(tmp_path / "stack.tif", description))
