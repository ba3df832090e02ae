"""Folders of unrelated photos, HEIC files, and the main object of a photo."""

from __future__ import annotations

import re
import shutil
from itertools import chain
from unittest.mock import patch

import cv2
import numpy as np
import pytest
from PIL import Image

import gwm
from model.networks.frozen_vit import FrozenVit
from pipelines.commands.tables import print_ignored_files
from tasks.base.errors import FootageError
from tasks.footage.albums import find_albums, split_albums
from tasks.footage.discovery import discover
from tasks.footage.files import list_images
from tasks.footage.frames import iterate_frames
from tasks.footage.search import FootageItem
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.results.relink import footage_of
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.segment import clip_tasks, segment, workload
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.two_squares import segmented

SIZES = {"cow.jpg": (96, 64), "dog.png": (64, 96), "IMG_0001.HEIC": (80, 80)}


def texture(seed, size):
    return Image.fromarray(np.random.default_rng(seed).integers(256, size=(4, 4, 3), dtype=np.uint8)).resize(size)


def write_album(folder, sizes=SIZES):
    folder.mkdir()
    for seed, (name, size) in enumerate(sizes.items()):
        texture(seed, size).save(folder / name)
    return str(folder)


def clips_in(*sources):
    return {item.clip: item.kind for item in split_albums(discover(sources)).items}


def test_each_photo_of_an_album_is_a_clip_and_a_burst_stays_one(tmp_path):
    album = write_album(tmp_path / "album")
    (tmp_path / "burst").mkdir()
    for index in range(3):
        texture(9, (100, 64)).crop((index, 0, index + 96, 64)).save(tmp_path / f"burst/{index}.jpg")
    expected = {"cow": "image", "dog": "image", "IMG_0001": "image", "burst": "frames"}
    assert clips_in(str(tmp_path), f"{album}/cow.jpg") == expected


def test_photos_of_one_size_are_an_album_too_and_equal_names_stay_apart(tmp_path):
    for name in ("may", "june"):
        write_album(tmp_path / name, dict.fromkeys(("a.png", "b.png", "c.png"), (96, 64)))
    assert set(clips_in(str(tmp_path))) == {f"{month}_{name}" for month in ("may", "june") for name in "abc"}


def test_a_heic_photo_is_turned_upright_and_a_truncated_one_is_corrupt(tmp_path):
    upright = np.array(texture(0, (96, 64)))
    exif = Image.Exif()
    exif[0x0112] = 6  # turn clockwise to display
    Image.fromarray(np.rot90(upright)).save(path := tmp_path / "a.heic", exif=exif.tobytes(), quality=95)
    (frame,) = iterate_frames(item := discover([str(path)]).items[0])
    assert np.abs(frame.image.astype(int) - upright).mean() < 3
    path.write_bytes(path.read_bytes()[:-80])
    with pytest.raises(FootageError, match="can not be decoded as an image") as raised:
        list(iterate_frames(item))
    assert raised.value.reason == "corrupt"


def test_a_few_photos_start_no_workers_but_a_thousand_do():
    photos = clip_tasks([FootageItem(uri=f"/{n}.jpg", clip=str(n), kind="image") for n in range(1000)])
    assert workload(photos[:20]) == 0
    assert workload(photos) == 40


@pytest.mark.slow
def test_an_album_gets_one_gallery_and_a_cut_out_for_each_photo(tmp_path):
    album = write_album(tmp_path / "album")
    options = SegmentOptions(formats=("cutout",))
    result = segment([album], PredictorSpec.choose(quick=True).load(), tmp_path / "out", options)
    assert not result.rejections
    for name, size in SIZES.items():
        stem = name.partition(".")[0]
        assert name in (tmp_path / "out/index.html").read_text()
        with Image.open(tmp_path / f"out/{stem}/{stem}-cutout.png") as cut_out:
            assert (cut_out.size, cut_out.mode) == (size, "RGBA")
    with pytest.raises(FootageError, match=rf"name the files: '{album}/\*'"):
        gwm.segment(album, quick=True)


def sign_in_a_field(radius_px):
    """Return a round road sign before sky and grass, and its mask."""
    image = np.zeros((300, 400, 3), np.uint8)
    image[:170] = 150, 190, 235
    image[170:] = np.random.default_rng(0).normal((70, 120, 50), 12, (130, 400, 3)).clip(0, 255)
    cv2.circle(image, (220, 140), radius_px, (205, 25, 30), -1, cv2.LINE_AA)
    half = np.array([0.7, 0.16]) * radius_px
    cv2.rectangle(image, *(np.int32((220, 140) + side * half).tolist() for side in (-1, 1)), (245, 245, 245), -1)
    return image, cv2.circle(np.zeros((300, 400), np.uint8), (220, 140), radius_px, 1, -1) > 0


@pytest.mark.usefixtures("pretrained_weights")
@pytest.mark.parametrize(("radius_px", "num_passes"), [(125, 1), (25, 2)])
def test_an_object_that_cannot_move_is_found_in_one_or_two_passes(radius_px, num_passes):
    image, truth = sign_in_a_field(radius_px)
    with patch.object(FrozenVit, "forward", autospec=True, side_effect=FrozenVit.forward) as passes:
        (found,) = gwm.Predictor.from_pretrained().predict(image)
    assert (found.mask & truth).sum() / (found.mask | truth).sum() > 0.9
    assert (len(found.boxes), passes.call_count) == (1, num_passes)


@pytest.mark.shared
@pytest.mark.usefixtures("pretrained_weights")
def test_real_photos_of_mixed_sizes_and_a_heic_file_get_their_masks(tmp_path):
    davis = shared_or_skip(SHARED / "data/davis16")
    (album := tmp_path / "album").mkdir()
    shutil.copy(SHARED / "cases/73_photos/ball.heic", album)
    sizes = {"blackswan": (320, 180), "cows": (500, 300), "dog": (854, 480)}
    for name, size in sizes.items():
        Image.open(davis / f"JPEGImages/480p/{name}/00010.jpg").resize(size).save(album / f"{name}.jpg")
    assert len(segment([str(album)], PredictorSpec.choose().load(), tmp_path / "out").clips) == 4
    for name, size in sizes.items():
        truth = np.array(Image.open(davis / f"Annotations/480p/{name}/00010.png").convert("L").resize(size)) > 127
        found = np.array(Image.open(tmp_path / f"out/{name}/masks/00000.png")) > 0
        assert (found & truth).sum() / (found | truth).sum() > 0.85


@pytest.mark.shared
@pytest.mark.usefixtures("pretrained_weights")
def test_a_car_that_was_parked_in_a_training_clip_is_the_main_object(tmp_path):
    video = cv2.VideoCapture(str(shared_or_skip(SHARED / "data/footage/red_sports_car_parked_people_behind.mp4")))
    cv2.imwrite(photo := str(tmp_path / "car.jpg"), video.read()[1])
    segment([photo], PredictorSpec.choose().load(), tmp_path / "out")
    found = np.array(Image.open(tmp_path / "out/car/masks/00000.png")) > 0
    assert found[120:190, 110:310].mean() > 0.95  # the bonnet
    assert not found[210:, 380:].any()  # the lawn


def write_shots(folder, seeds):
    """Equal seeds give shots of one subject."""
    folder.mkdir()
    for index, seed in enumerate(seeds):
        texture(seed, (112, 64)).crop((index, 0, index + 96, 64)).save(folder / f"DSC_{index}.jpg")
    return str(folder)


@pytest.mark.parametrize("seeds", [(0, 0, 1, 1, 2, 2, 3, 3), (0, 0, 0, 1, 1, 1), (0,)])
def test_several_shots_of_each_subject_and_a_single_one_are_photos(tmp_path, seeds):
    assert clips_in(write_shots(tmp_path / "album", seeds)) == {f"DSC_{n}": "image" for n in range(len(seeds))}


def test_a_scene_that_returns_stays_one_clip_and_the_hint_says_how_to_get_photos(tmp_path):
    found = split_albums(discover([card := write_shots(tmp_path / "card", (0, 0, 1, 1, 0, 0, 1, 1, 0))]))
    assert [item.kind for item in found.items] == ["frames"]
    assert f"name the files, as in '{card}/*'" in found.hint


def test_photos_beside_videos_keep_their_names_and_thumbnails_are_left_out_with_the_reason(tmp_path, capsys):
    photos = ("IMG_0001.HEIC", "IMG_0002.JPG", "swan.avif")
    write_album(folder := tmp_path / "phone", dict.fromkeys((*photos, "film.jpg", "film-poster.jpg"), (96, 64)))
    for name in ("IMG_0001.MOV", "film.mp4", "IMG_0002.DNG"):
        (folder / name).touch()
    found = split_albums(discover([str(folder)]))
    names = {task.source.rpartition("/")[2]: task.names[0] for task in clip_tasks(found.items)}
    assert names == {"IMG_0001.MOV": "IMG_0001_MOV", "film.mp4": "film"} | {each: each.split(".")[0] for each in photos}
    assert next(iterate_frames(found.items[-1])).image.shape == (64, 96, 3)
    print_ignored_files(found.ignored_files)
    printed = capsys.readouterr().out
    assert re.search(r"beside videos.*: 2 \.jpg.*name the files", printed)
    assert "cannot decode: 1 .dng" in printed


def test_the_frames_of_a_video_beside_it_are_one_clip(tmp_path):
    write_shots(tmp_path / "film", [0] * 14)
    (tmp_path / "film/film.mp4").touch()
    assert clips_in(str(tmp_path)) == {"film": "video", "film_DSC_0": "frames"}


def write_roll(folder, lengths):
    """Write one scene for each length, with that many images."""
    folder.mkdir()
    seeds = [seed for seed, length in enumerate(lengths) for _ in range(length)]
    for index, seed in enumerate(seeds):
        texture(seed, (96, 64)).save(folder / f"IMG_{index}.jpg")
    return str(folder)


@pytest.mark.parametrize("has_video", [False, True])
@pytest.mark.parametrize(
    "lengths", [(1,) * 9 + (13,) + (1,) * 9, (20, 1, 1, 1), (1, 14, 1, 2, 15, 5, 1, 13), (1, 30), (1, 1, 12, 1)]
)
def test_a_burst_is_a_clip_and_every_other_photo_gets_its_own(tmp_path, lengths, has_video):
    folder = write_roll(tmp_path / "phone", lengths)
    if has_video:
        (tmp_path / "phone/film.mp4").touch()
    found = split_albums(discover([folder]))
    clips = [list_images(item.uri) for item in found.items if item.kind == "frames"]
    photos = [item.uri for item in found.items if item.kind == "image"]
    assert [len(clip) for clip in clips] == [length for length in lengths if length >= 13]
    assert sorted(chain(photos, *clips)) == sorted(list_images(folder))
    assert not found.ignored_files


@pytest.mark.parametrize("lengths", [(15, 15), (20, 3), (60, 1, 60)])
def test_frames_with_a_cut_or_a_title_card_stay_one_clip(tmp_path, lengths):
    assert clips_in(write_roll(tmp_path / "film", lengths)) == {"film": "frames"}


def test_an_ingest_judges_a_folder_by_more_than_its_middle(tmp_path):
    album = write_roll(tmp_path / "album", (1,) * 20 + (13,) + (1,) * 20)
    write_roll(tmp_path / "film", (20,) + (1,) * 13 + (20,))
    assert find_albums(discover([str(tmp_path)]).items) == {album}


def test_a_burst_among_photos_is_segmented_and_found_again(tmp_path):
    out = segmented([write_roll(tmp_path / "phone", (1, 13))], tmp_path / "out")
    assert {each.parent.name: len(list(each.iterdir())) for each in out.glob("*/masks")} == {
        "IMG_0": 1,
        "phone_IMG_1": 13,
    }
    (tmp_path / "phone").rename(tmp_path / "moved")
    (tmp_path / "old").mkdir()
    (tmp_path / "moved").rename(tmp_path / "old/phone")
    assert len(list(iterate_frames(footage_of(out / "phone_IMG_1")))) == 13
