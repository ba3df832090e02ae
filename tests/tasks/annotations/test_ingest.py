"""Labels as a part of a dataset's versions."""

import shutil
from pathlib import Path

import numpy as np
import pytest

from tasks.annotations.folder import read_label_folder
from tasks.annotations.ingest import ingest_labels
from tasks.base.errors import DatasetError, InputError
from tasks.base.options import RecipeRequest
from tasks.dataset.annotations import by_excerpt, read_annotations
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.storage.location import location
from tests.tasks.annotations.test_formats import MOT, coco, write
from tests.tasks.ingest.test_excerpts import ingest
from tests.tasks.support import passing_ball
from tests.tasks.support.small_footage import HEIGHT, WIDTH, pictures

NUM_FRAMES = 200


def rows(*frames):
    return "".join(f"{frame + 1},1,5,7,16,10,1\n" for frame in frames)


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """A video whose brightness is the number of its frame, in a dataset that keeps few of these."""
    folder = tmp_path_factory.mktemp("footage")
    frames = [np.full((HEIGHT, WIDTH, 3), 20 + number, np.uint8) for number in range(NUM_FRAMES)]
    ingest([str(passing_ball.write(folder / "road.mp4", frames))], folder / "d", RecipeRequest(estimator="none", fps=1))
    return folder


@pytest.fixture
def dataset(original, tmp_path):
    return str(shutil.copytree(original / "d", tmp_path / "dataset"))


@pytest.fixture
def add(original, dataset, tmp_path):
    def add(files, **options):
        labels = read_label_folder(str(write(tmp_path / "labels", files)))
        return ingest_labels(labels, dataset, [str(original / "road.mp4")], **options)

    return add


def frames_of(dataset, version=None):
    return [each.frame for each in read_annotations(open_dataset(dataset, version))]


def assert_show_their_frames(dataset):
    for window, own in by_excerpt(dataset, read_annotations(open_dataset(dataset))).items():
        for each in own:
            image = FrameReader.of_clip(window.dataset, window.clip).read_image(0, each.index)
            assert image.float().mean() == pytest.approx(20 + each.frame, abs=2.1)


def test_a_labelled_frame_is_kept_whatever_the_dataset_keeps(add, dataset):
    summary = add({"road/gt.txt": rows(7, 90, 199)})
    assert summary.sentence == "the dataset has 3 labelled frames (3 new or changed) with 3 objects"
    assert frames_of(dataset) == [7, 90, 199]
    assert_show_their_frames(dataset)


def test_each_change_is_a_version_and_nothing_else_is(add, dataset, tmp_path):
    unlabelled = open_dataset(dataset)
    first = add({"road/gt.txt": rows(7, 90)}).version
    assert add({}).version == first
    second = add({"road/gt.txt": rows(90, 120)}).version
    versions = [unlabelled.version, first, second]
    assert [frames_of(dataset, version) for version in versions] == [[], [7, 90], [90, 120]]
    assert len({open_dataset(dataset, version).pin.content for version in versions}) == 3
    assert open_dataset(dataset).videos == unlabelled.videos


def test_labels_stay_until_they_are_pruned(add, dataset, tmp_path):
    add({"road/gt.txt": rows(7), "road.txt": rows(90)})
    (tmp_path / "labels/road.txt").unlink()
    add({})
    assert frames_of(dataset) == [7, 90]
    assert len(add({"road/gt.txt": "half a li"}, prune=True, allow_empty=True).problems) == 1
    assert frames_of(dataset) == [7]  # a file that cannot be read has not withdrawn its labels


def test_a_held_out_frame_never_changes_sides(add, dataset):
    def held_out():
        return {each.frame for each in read_annotations(open_dataset(dataset)) if each.is_held_out}

    add({"road/gt.txt": rows(*range(0, 112, 16))})
    assert not held_out()
    add({"road/gt.txt": rows(*range(0, 160, 16))})
    first = held_out()
    assert len(first) == 2
    assert min(first) >= 112  # a model may have learned the earlier ones
    add({"road/gt.txt": rows(*range(0, 160, 16), *(frame + 1 for frame in range(0, 160, 16)))})
    assert held_out() == first | {frame + 1 for frame in first}


@pytest.mark.parametrize(
    ("files", "cause"),
    [
        ({"road/gt.txt": rows(NUM_FRAMES)}, "road ends before it"),
        ({"road/gt.txt": "4,1,500,700,16,10,1"}, "outside the 64x48 pixels"),
        ({"road.json": coco("frame_000003.jpg", size=(WIDTH, HEIGHT))}, "expected the same shape"),
        ({"notes.md": "to do"}, "expected a COCO"),
    ],
)
def test_a_folder_without_a_usable_label_is_refused(files, cause, add, dataset):
    with pytest.raises(InputError, match=cause):
        add(files)
    assert open_dataset(dataset).labels is None


def test_a_photo_among_the_labels_is_stored_with_them(add, dataset, tmp_path):
    add({"gate.png": pictures(1, 0)[0], "all.json": coco("gate.png")})
    (tmp_path / "labels/gate.png").unlink()
    assert add({}).problems == ()
    (stored,) = read_annotations(open_dataset(dataset))
    assert (str(stored), [each.kind for each in stored.objects]) == ("gate", ["car", "lorry"])


def test_a_damaged_list_is_an_error(add, dataset):
    add({"road/gt.txt": MOT})
    copy = shutil.copytree(dataset, f"{dataset}-copy")
    (file,) = Path(copy, "labels").glob("*.json")
    file.write_text(file.read_text().replace('"frame":3', '"frame":4'))
    with pytest.raises(DatasetError, match="missing or damaged"):
        frames_of(copy)


def test_labels_and_dataset_on_s3(original, s3_root):
    (location(s3_root) / "labels/road/gt.txt").write_bytes(rows(7, 90).encode())
    (location(s3_root) / "labels/road/road.mp4").write_bytes((original / "road.mp4").read_bytes())
    ingest([f"{s3_root}/labels"], dataset := f"{s3_root}/dataset", RecipeRequest(estimator="none", fps=1))
    assert ingest_labels(read_label_folder(f"{s3_root}/labels"), dataset).problems == ()
    assert frames_of(dataset) == [7, 90]
    assert_show_their_frames(dataset)
