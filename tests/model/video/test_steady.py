"""Only a change that lasts and travels becomes a steady track."""

from __future__ import annotations

import numpy as np
import pytest

from model.video.cues.steady import SteadyRegions

RATE = 25.0
TIMES = np.arange(40)


def changes_of(columns, *, radius_px=5.0, peak=5.0, row=30):
    """Return noise with a Gaussian bump at these columns, or none where a column is NaN."""
    y, x = np.indices((60, 100))
    bumps = peak * np.exp(-((x - columns[:, None, None]) ** 2 + (y - row) ** 2) / radius_px**2)
    return (np.nan_to_num(bumps) + np.random.default_rng(0).uniform(0, 0.8, bumps.shape)).astype(np.float32)


def test_each_travelling_region_is_one_track_through_all_frames():
    columns = 10.0 + 2 * TIMES
    changes = np.maximum(changes_of(columns, row=15), changes_of(100 - columns, row=45))
    tracks = sorted(SteadyRegions().tracks(enumerate(zip(changes)), RATE), key=lambda track: track[0].region.top)
    centres = np.array([[each.region.centre[0] for each in track] for track in tracks])
    assert centres == pytest.approx(np.array([columns, 100 - columns]), abs=0.5)


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param(changes_of(50 + 8 * np.sin(TIMES * 2 * np.pi / 37.5 + 1.4)), id="sways"),
        pytest.param(changes_of(np.where(TIMES < 10, 10.0 + 2 * TIMES, np.nan)), id="brief"),
        pytest.param(changes_of(10.0 + TIMES, radius_px=1.5), id="speck"),
        pytest.param(changes_of(10.0 + TIMES, peak=1.5), id="near the noise"),
    ],
)
def test_clutter_is_no_track(changes):
    assert not list(SteadyRegions().tracks(enumerate(zip(changes)), RATE))


def test_a_brief_change_is_followed_across_its_jumps_and_bounces():
    columns = 10.0 + np.abs(16 * TIMES % 160 - 80)
    (track,) = SteadyRegions().tracks(enumerate((0 * each, each) for each in changes_of(columns)), RATE)
    assert [each.region.centre[0] for each in track] == pytest.approx(columns, abs=0.5)
