"""The order of the frames on a training's page."""

from __future__ import annotations

from unittest.mock import Mock

import numpy as np

from tasks.promotion.verdict import video_rows


def compared(name, gain, added):
    """Return a clip of two frames. In the second, the model adds the columns ``added`` to a mask of the first eight."""
    before = np.zeros((2, 32, 32), bool)
    before[:, 8:16, :8] = True
    after = before.copy()
    after[1, 8:16, added] = True
    clip = Mock(baseline=Mock(masks=before, ids=before), challenger=Mock(masks=after, ids=after))
    clip.measured = Mock(gain=gain)
    clip.excerpt = Mock(scored=(3, 7), tracked=[3, 7], read_images=lambda frames: [np.zeros((32, 32, 3), np.uint8)])
    clip.excerpt.window.clip.clip = name
    return clip


def test_an_object_that_only_the_model_finds_comes_before_a_larger_gain():
    clips = [compared("wider", 0.01, slice(8, 9)), compared("widest", 0.3, slice(8, 20))]
    rows = video_rows([*clips, compared("new", 0.02, slice(24, 28))], Mock(gain_of=lambda measured: measured.gain))
    assert [row.title for row in rows] == ["new, frame 7", "widest, frame 7", "wider, frame 7"]
