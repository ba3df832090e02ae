"""How often a video is decoded, and when a finished result is reused."""

from __future__ import annotations

import json
import os
from dataclasses import make_dataclass, replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest

from model.video import presets
from model.video.tracking.multi_object import MultiObjectTracking
from tasks.base.errors import InputError
from tasks.base.options import ObjectOptions
from tasks.footage import frames as frames_module
from tasks.footage import identity
from tasks.footage.discovery import discover
from tasks.prediction.spec import PredictorSpec
from tasks.registry.digest import values_of
from tasks.review.clip import ClipReview
from tasks.segmentation.objects import read_clip_ids
from tasks.segmentation.results.finished import read_any_summary
from tasks.segmentation.results.formats import MASK_FORMATS
from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.segment import segment
from tasks.visualisation.video import VideoWriter
from tests.tasks.segmentation.runs.test_segment import write_video
from tests.tasks.support.moving_square import ColourMethod, loaded, overlap, square_clip

SHIPPED = PredictorSpec(preset=presets.TRAINED_METHOD, shipped=presets.TRAINED_METHOD, estimator=None)


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """Return a function that segments ``fox.mp4`` and returns how often it was decoded."""
    decode = frames_module._video_frames
    calls = []
    monkeypatch.setattr(frames_module, "_video_frames", lambda *arguments: calls.append(1) or decode(*arguments))
    write_video(tmp_path / "fox.mp4", 6)

    def count(*formats: str, spec: PredictorSpec = SHIPPED, out: str = "out", tables_only=False, **model: str) -> int:
        calls.clear()
        predictor = spec.load(model=replace(loaded(ColourMethod()), **model))
        segment(
            [str(tmp_path / "fox.mp4")],
            predictor,
            tmp_path / out,
            SegmentOptions(formats=formats, tables_only=tables_only),
        )
        return len(calls)

    return count


@pytest.mark.slow
def test_all_formats_take_two_decodes_and_equal_those_added_later(run, tmp_path: Path) -> None:
    assert run(*MASK_FORMATS) == 2
    assert (run(out="later"), run(*MASK_FORMATS, out="later")) == (2, 1)
    for name in ("coco.json", "ytvis.json", "mot.txt", "objects.csv", "rgba/00005.png", "cutout.mov"):
        assert (tmp_path / "out/fox" / name).read_bytes() == (tmp_path / "later/fox" / name).read_bytes()


def test_duplicates_at_the_end_of_a_chunk_get_its_last_mask(run, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("tasks.prediction.clips.MAX_CHUNK_FRAMES", 4)
    frames, masks = square_clip(9)
    with VideoWriter(tmp_path / "fox.mp4", fps=30, crf=10) as writer:
        for frame in np.repeat(frames, 3, 0):
            writer.write(frame)
    assert run() == 2
    found = zip(read_clip_ids(tmp_path / "out/fox"), np.repeat(masks, 3, 0), strict=True)
    assert min(overlap(ids > 0, mask) for ids, mask in found) > 0.85
    pieces = json.loads((tmp_path / "out/fox/result.json").read_text())["pieces"]
    assert [each["first_frame"] for each in pieces] == [0, 12, 24]


@pytest.mark.slow
def test_an_upgrade_renews_a_result_unless_it_was_reviewed(run, tmp_path: Path) -> None:
    preset = SHIPPED.preset.with_settings(object_tracking=MultiObjectTracking(linking=None))
    upgraded = replace(SHIPPED, preset=preset, shipped=preset)
    assert (run(), run(spec=upgraded), run()) == (2, 2, 2)
    ClipReview(tmp_path / "out/fox").mark_reviewed(is_reviewed=True)
    stored = read_any_summary(tmp_path / "out/fox")[0]
    assert (run(spec=upgraded), run("csv", spec=upgraded)) == (0, 1)
    assert read_any_summary(tmp_path / "out/fox")[0] == stored  # corrections refer to it
    assert run(spec=replace(upgraded, limits=ObjectOptions(min_size=0.01))) == 2


def test_a_result_of_another_installation_is_reused_with_a_notice(run, monkeypatch, caplog) -> None:
    with monkeypatch.context() as other:
        other.setattr("tasks.segmentation.provenance.code_version", lambda: "0.1.dev7 git:abc")
        run(uri="/elsewhere/model")
    caplog.clear()
    assert run() == 0
    assert "reused 1 of 1 results from gwm 0.1.dev7;" in caplog.text


@pytest.mark.slow
def test_footage_is_hashed_again_only_if_its_stamp_has_changed(run, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(identity, "read_digest", hashing := Mock(wraps=identity.read_digest))
    assert (run(), run(), hashing.call_count) == (2, 0, 1)
    os.utime(tmp_path / "fox.mp4", (1, 1))
    assert (run(), run(), hashing.call_count) == (0, 0, 2)
    write_video(tmp_path / "fox.mp4", 5)
    assert (run(), hashing.call_count) == (2, 3)


@pytest.mark.slow
def test_other_limits_and_a_changed_preset_are_segmented_again(run) -> None:
    changed = replace(SHIPPED, preset=SHIPPED.preset.with_settings(object_tracking=MultiObjectTracking(linking=None)))
    limited = replace(SHIPPED, limits=ObjectOptions(min_size=0.01))
    assert [run(spec=spec) for spec in (SHIPPED, SHIPPED, changed, changed, limited)] == [2, 0, 2, 0, 2]


def test_a_changed_preset_is_identified_by_its_values_and_not_by_their_names() -> None:
    before, renamed = (make_dataclass("Stage", names) for names in (("low", "high"), ("minimum", "maximum")))
    assert values_of(before(1, 2)) == values_of(renamed(1, 2)) != values_of(renamed(2, 1))


def test_only_tables_equal_those_of_a_whole_result_and_are_reused_until_masks_are_wanted(run, tmp_path: Path) -> None:
    assert run("csv", "mot", tables_only=True) == 2
    result = tmp_path / "out/fox"
    tables = {name: (result / name).read_bytes() for name in ("objects.csv", "mot.txt")}
    assert not [*result.glob("masks"), *result.glob("overlay.*")]
    assert "overlay.mp4" not in (result / "index.html").read_text()
    assert [item.clip for item in discover([str(tmp_path)]).items] == ["fox"]
    assert run("csv", tables_only=True) == 0
    assert run("csv", "mot") == 2
    assert (result / "overlay.mp4").exists()
    assert tables == {name: (result / name).read_bytes() for name in tables}
    assert run("csv", tables_only=True) == 0
    for formats in ((), ("csv", "green")):
        with pytest.raises(InputError, match="expected one or more of csv"):
            run(*formats, tables_only=True)
