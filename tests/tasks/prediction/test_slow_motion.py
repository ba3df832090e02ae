from __future__ import annotations

import av
import numpy as np
import pytest

from model.video import presets
from tasks.prediction.spec import PredictorSpec
from tests.shared import SHARED


@pytest.mark.shared
@pytest.mark.minutes
def test_a_disc_is_found_at_240_frames_per_second():
    with av.open(str(SHARED / "cases/68_slow_motion/fps240.mp4")) as video:
        images = np.array([frame.to_ndarray(format="rgb24") for frame in video.decode(video=0)])
    truth = images[..., 0].astype(int) - images[..., 1] > 100
    predictor = PredictorSpec(preset=presets.NO_FEATURES_QUICK).load().predictor
    found = np.array([each.ids > 0 for each in predictor.predict(list(images), 240.0)])
    assert (found & truth).sum() / (found | truth).sum() > 0.85
