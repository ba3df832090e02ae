"""A clip that is corrected: every step is on the disk, and saving writes all that ``segment`` writes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import gwm
from model.masks.regions import PackedRegion
from tasks.base.errors import FootageError, InputError
from tasks.base.options import ObjectOptions
from tasks.base.settings import Settings
from tasks.inspection.trace import trace
from tasks.review.clip import ClipReview
from tasks.review.corrections import Click, Delete, Join, Name, Prompt, Split, new_id, object_names
from tests.tasks.support.two_squares import pictures, segmented, write_video

NUM_FRAMES = 6

pytestmark = pytest.mark.slow  # each test segments a clip first


@pytest.fixture
def result(tmp_path: Path) -> Path:
    return segmented([write_video(tmp_path / "fox.mp4", NUM_FRAMES)], tmp_path / "out", "coco", "rgba") / "fox"


def mark_blue(clip: ClipReview, frame: int = 2) -> Click:
    """Mark the missing square in one frame, and then in all others."""
    _, _, blue = pictures(NUM_FRAMES)
    done = Click(id=new_id(), frame=frame, x=170, y=30, object=2)
    assert clip.paint(done, blue[frame])
    clip.add_propagated(
        done, {at: PackedRegion.of(mask) for at, mask in enumerate(blue) if at != frame}, is_complete=True
    )
    return done


def test_a_correction_shows_in_its_frame_and_then_in_all(result: Path) -> None:
    clip = ClipReview(result)
    _, red, blue = pictures(NUM_FRAMES)
    assert all(np.array_equal(clip.ids(at) > 0, red[at]) for at in range(NUM_FRAMES))
    mark_blue(clip)
    assert all(np.array_equal(clip.ids(at) == 2, blue[at]) for at in range(NUM_FRAMES))
    assert clip.changed_since(0) == [(0, 5), (2, 2)]
    assert clip.changed_since(clip.revision) == []


def test_everything_can_be_undone_and_done_again_also_after_a_stop(result: Path) -> None:
    clip = ClipReview(result)
    before = [clip.ids(at) for at in range(NUM_FRAMES)]
    mark_blue(clip)
    marked = [clip.ids(at) for at in range(NUM_FRAMES)]
    clip.correct(Join(id=new_id(), object=2, into=1))
    clip = ClipReview(result)
    assert (clip.ids(0) < 2).all()
    assert clip.undo()
    np.testing.assert_array_equal([clip.ids(at) for at in range(NUM_FRAMES)], marked)
    assert clip.undo()
    np.testing.assert_array_equal([clip.ids(at) for at in range(NUM_FRAMES)], before)
    assert list((result / "corrections").iterdir()) == []
    assert not clip.undo()
    assert clip.redo()
    np.testing.assert_array_equal([ClipReview(result).ids(at) for at in range(NUM_FRAMES)], marked)
    assert clip.redo()
    assert not clip.redo()


def test_saved_masks_are_what_segment_writes(result: Path) -> None:
    names = {path.relative_to(result).as_posix() for path in result.rglob("*")}
    clip = ClipReview(result)
    _, red, blue = pictures(NUM_FRAMES)
    mark_blue(clip)
    clip.correct(Name(id=new_id(), object=2, name="Kite"))
    assert not clip.is_saved
    clip.save()
    assert clip.is_saved
    assert names <= {path.relative_to(result).as_posix() for path in result.rglob("*")}
    saved = gwm.Clip(source="", folder=result)
    np.testing.assert_array_equal(np.asarray(saved.masks), red | blue)
    np.testing.assert_array_equal(np.asarray(saved.objects[1].masks), blue)
    assert [each.name for each in saved.objects] == [None, "Kite"]
    record = json.loads((result / "result.json").read_text())
    assert [each["name"] for each in record["objects"]] == [None, "Kite"]
    assert record["review"]["touched_frames"] == [2]
    tracks = {
        each["track_id"]: each.get("name") for each in json.loads((result / "coco.json").read_text())["annotations"]
    }
    assert tracks == {1: None, 2: "Kite"}
    assert "Kite" in (result / "index.html").read_text()
    facts = trace(str(result / "masks/00000.png"), Settings()).links[0].facts
    assert facts["corrected"] == "by a person"
    again = ClipReview(result)  # and goes on from there
    assert again.is_saved
    again.undo()
    again.undo()
    np.testing.assert_array_equal(again.ids(3) > 0, red[3])


def test_a_clip_without_faults_is_reviewed_as_it_is(result: Path) -> None:
    before = {path: path.stat().st_mtime_ns for path in result.rglob("*.png")}
    clip = ClipReview(result)
    assert (clip.is_saved, clip.is_reviewed) == (True, False)
    clip.save()
    assert not ClipReview(result).is_reviewed
    for is_reviewed in (True, False):
        clip.mark_reviewed(is_reviewed=is_reviewed)
        assert ClipReview(result).is_reviewed == is_reviewed
    assert {path: path.stat().st_mtime_ns for path in result.rglob("*.png")} == before


def read_record(result: Path) -> dict[str, Any]:
    return json.loads((result / "result.json").read_text())


@pytest.fixture
def doubtful(result: Path) -> Path:
    """A result with a warning, whose object has a confidence of 0.625."""
    record = read_record(result) | {"doubt": "the masks may be wrong"}
    record["objects"][0]["confidence"] = 0.625
    (result / "result.json").write_text(json.dumps(record))
    return result


def test_saving_after_undoing_everything_restores_the_prediction(doubtful: Path) -> None:
    record = read_record(doubtful)
    files = {path: path.read_bytes() for path in (*doubtful.glob("[mo]*/*.png"), doubtful / "provenance.json")}
    clip = ClipReview(doubtful)
    clip.correct(Delete(id=new_id(), object=1))
    clip.save()
    clip = ClipReview(doubtful)
    assert clip.undo()
    assert clip.new_object() == 2
    clip.save()
    assert read_record(doubtful) == record
    assert {path: path.read_bytes() for path in files} == files
    assert not any((doubtful / name).exists() for name in ("found", "corrections.json"))
    assert '"review"' not in (doubtful.parent / "index.html").read_text()


def test_a_result_that_kept_only_its_predicted_masks_invents_no_confidence(doubtful: Path) -> None:
    clip = ClipReview(doubtful)
    clip.correct(Delete(id=new_id(), object=1))
    clip.save()
    (doubtful / "found/objects.json").unlink()  # 0.6.0 did not write it
    clip = ClipReview(doubtful)
    clip.undo()
    clip.save()
    assert [(each["id"], each["confidence"]) for each in read_record(doubtful)["objects"]] == [(1, None)]


def test_names_and_confidences_follow_splits_and_merges(doubtful: Path) -> None:
    clip = ClipReview(doubtful)
    clip.correct(Split(id=new_id(), object=1, frame=2, into=2))
    clip.correct(Split(id=new_id(), object=2, frame=4, into=3))
    clip.correct(Name(id=new_id(), object=1, name="Fox"))
    clip.correct(Join(id=new_id(), object=1, into=2))
    with pytest.raises(InputError, match="object 1 does not exist"):
        clip.correct(Join(id=new_id(), object=3, into=1))
    assert not clip.correct(Name(id=new_id(), object=2, name="Fox "))
    clip.save()
    found = [(each["id"], each["name"], each["confidence"]) for each in read_record(doubtful)["objects"]]
    assert found == [(2, "Fox", 0.625), (3, None, 0.625)]


def test_the_page_says_that_masks_were_corrected_and_how(result: Path) -> None:
    assert "without labels" in (result / "index.html").read_text()
    clip = ClipReview(result)
    clip.paint(Prompt(id=new_id(), frame=2, x=0, y=0, object=1, adds=True), np.ones(clip.size, bool))
    clip.save()
    page = (result / "index.html").read_text()
    assert "without labels" not in page
    assert "The clicks prompted SAM 2" in page
    assert "masks jump in 2 of 6 frames" in page
    assert not read_record(result)["foreground"]["label_free"]


def test_a_name_alone_survives_a_new_segmentation(result: Path) -> None:
    ClipReview(result).correct(Name(id=new_id(), object=1, name="Fox"))
    segmented([result.parents[1] / "fox.mp4"], result.parent, limits=ObjectOptions(min_seconds=0.1))
    assert object_names(ClipReview(result).corrections) == {1: "Fox"}


def test_nobody_writes_over_the_corrections_of_another(result: Path) -> None:
    here = ClipReview(result)
    there = ClipReview(result)
    mark_blue(here)
    with pytest.raises(InputError, match="fox was corrected by another process"):
        there.correct(Delete(id=new_id(), object=1))
    assert ClipReview(result).corrections == here.corrections
    here.save()
    assert here.undo()


def test_masks_stay_until_the_new_ones_are_whole(result: Path) -> None:
    clip = ClipReview(result)
    before = (result / "result.json").read_bytes()
    mark_blue(clip)

    def stop(done: int) -> None:
        if done == 4:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        clip.save(stop)
    assert (result / "result.json").read_bytes() == before
    assert [path.name for path in result.parent.iterdir() if path.name.startswith(".")] == []
    clip.save()
    assert clip.is_saved


def test_what_is_corrected_while_it_is_saved_is_kept(result: Path) -> None:
    clip = ClipReview(result)
    mark_blue(clip)

    def correct(done: int) -> None:
        if len(clip.corrections) == 1:
            clip.correct(Delete(id=new_id(), object=1))

    clip.save(correct)
    assert not clip.is_saved
    assert len(ClipReview(result).corrections) == 2
    assert gwm.Clip(source="", folder=result).objects[0].masks[0].any()  # was there when the saving began


def test_corrections_are_repeated_after_a_new_segmentation(result: Path) -> None:
    clip = ClipReview(result)
    blue = pictures(NUM_FRAMES)[2]
    mark_blue(clip)
    clip.correct(Name(id=new_id(), object=1, name="Fox"))
    clip.save()
    segmented([result.parents[1] / "fox.mp4"], result.parent, limits=ObjectOptions(min_seconds=0.1))
    record = json.loads((result / "result.json").read_text())
    assert record["doubt"].startswith("segmented again without the earlier corrections")
    assert (result / "objects/00002.png").exists()
    assert not (result / "found").exists()
    again = ClipReview(result)
    assert not again.is_saved
    assert np.array_equal(again.ids(2) == 2, blue[2])
    assert not (again.ids(3) == 2).any()  # it has to be looked for again
    assert again.next_to_propagate() == again.corrections[0]
    assert np.array_equal(ClipReview(result).ids(2), again.ids(2))


def test_footage_that_is_gone_or_another_now_is_named(result: Path, tmp_path: Path) -> None:
    clip = ClipReview(result)
    mark_blue(clip)
    write_video(tmp_path / "fox.mp4", NUM_FRAMES - 1)
    with pytest.raises(FootageError, match="has 5 frames, and there are masks for 6"):
        clip.save()
    (tmp_path / "fox.mp4").unlink()
    with pytest.raises((FootageError, InputError), match="fox"):
        clip.save()
    assert len(ClipReview(result).corrections) == 1
