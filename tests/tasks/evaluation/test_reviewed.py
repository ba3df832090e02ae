"""A benchmark of one's own footage: what a person corrected and saved."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from tasks.base.errors import DatasetError, FootageError
from tasks.evaluation.benchmarks import open_benchmark
from tasks.review.session.session import ReviewSession
from tests.tasks.support.two_squares import pictures, segmented, write_video


@pytest.mark.slow
def test_clips_that_a_person_saved_are_a_benchmark(tmp_path: Path) -> None:
    """Of two clips one was saved, with a line that somebody drew."""
    _, red, _ = pictures(4)
    out = segmented([write_video(tmp_path / f"{name}.mp4", 4) for name in ("fox", "owl")], tmp_path / "out")
    with pytest.raises(DatasetError, match="no clip was saved in gwm review"):
        open_benchmark("reviewed", str(out))
    with ReviewSession(out) as session:
        stroke = {"do": "stroke", "frame": 1, "points": [[5, 5], [60, 5]], "radius": 4}
        assert session.clip(1).correct(stroke)
        session.save(1)
    (owl,) = open_benchmark("reviewed", str(out)).sequences
    assert (owl.name, owl.num_annotated, len(list(owl.frames()))) == ("owl", 4, 4)
    mask = owl.annotation(1)
    assert mask is not None
    assert mask[5, 5:60].all()
    assert np.array_equal(mask[20:], red[1][20:])


@pytest.mark.slow
@pytest.mark.parametrize("place", ["videos/owl.mp4", "day 1/raw/owl.mp4", "renamed.mp4"])
def test_results_that_moved_with_their_videos_are_found_by_content(tmp_path: Path, place: str) -> None:
    old = tmp_path / "old"
    new = tmp_path / "new"
    (old / "videos").mkdir(parents=True)
    with ReviewSession(segmented([write_video(old / "videos/owl.mp4", 4)], old / "out")) as session:
        session.clip(0).clip.mark_reviewed(is_reviewed=True)
    old.rename(new)
    (new / place).parent.mkdir(parents=True, exist_ok=True)
    (new / "videos/owl.mp4").rename(new / place)
    write_video(new / "owl.mp4", 3)  # other footage under the same name
    (owl,) = open_benchmark("reviewed", str(new / "out")).sequences
    assert owl.footage.uri == str(new / place)
    with ReviewSession(new / "out") as session:
        assert session.clip(0).correct({"do": "stroke", "frame": 1, "points": [[5, 5], [60, 5]], "radius": 4})
        saving = session.save(0)
    assert (saving.is_done, saving.error) == (True, "")
    (new / place).unlink()
    with pytest.raises(FootageError, match=f"copy or link it to {new}/{Path(place).name}"):
        open_benchmark("reviewed", str(new / "out"))
