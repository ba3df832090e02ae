"""How often ``--quick`` finds an object in rendered scenes in which only the camera moves.

python -m benchmarks.camera_only NUM_SCENES
"""

from __future__ import annotations

import sys

from model.video import presets
from tasks.prediction.networks import build_predictor
from tasks.registry.model_files import load_motion_model
from tasks.synthetic.random_scenes import random_scene
from tasks.weights.optical_flow import build_estimator

FIRST_SEED = 9000
SIZE = (144, 256)
NUM_FRAMES = 16


def main(num_scenes: int) -> None:
    config = presets.QUICK
    counts = []
    predictor = build_predictor(config, load_motion_model(), build_estimator(config.flow.estimator))
    for seed in range(FIRST_SEED, FIRST_SEED + num_scenes):
        scene = random_scene(seed, SIZE, num_frames=NUM_FRAMES, num_objects=0)
        frames = [scene.frame(time) for time in range(NUM_FRAMES)]
        counts.append(sum(bool(each.mask.any()) for each in predictor.predict(frames)))
    print(f"{sum(counts)} of {NUM_FRAMES * num_scenes} frames have a mask, in {sum(map(bool, counts))} scenes")


if __name__ == "__main__":
    main(int(sys.argv[1]))
