"""Linking tracks in hindsight."""

import numpy as np
import pytest

from model.video.tracking.tracklets import Sighting, TrustingLinking


def track(frames, alone):
    box = np.array([20.0, 20, 40, 40])
    return [
        Sighting(
            frame=t, place=t, box=box, area_px=400.0, appearance=np.ones(3), is_alone=t in alone, is_at_border=False
        )
        for t in frames
    ]


@pytest.mark.parametrize(("first_stop", "second_start", "is_one"), [(24, 26, True), (50, 0, False)])
def test_tracks_that_are_detected_together_for_long_keep_their_own_ids(first_stop, second_start, is_one):
    """One is alone before a meeting, and the other after it, at the same place."""
    tracks = {1: track(range(first_stop), range(20)), 2: track(range(second_start, 50), range(30, 50))}
    (_, first), (_, second) = TrustingLinking().link(tracks, 25.0).values()
    assert (first[-1] == second[0]) == is_one
