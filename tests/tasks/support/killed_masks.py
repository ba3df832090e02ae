"""Segments on a Ray that runs, and prints a line for each clip that is done, for tests that kill it::

python -m tests.tasks.support.killed_masks RAY_ADDRESS dataset MODEL DATASET
python -m tests.tasks.support.killed_masks RAY_ADDRESS footage MODEL FOOTAGE OUT
"""

from __future__ import annotations

import json
import sys
from dataclasses import asdict, replace

from model.video import presets
from model.video.flow import FlowConfig
from tasks.base.settings import Settings
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation import dataset
from tasks.segmentation.runs.segment import segment
from tasks.storage import retries

QUICK = PredictorSpec(preset=presets.TRAINED_METHOD.with_settings(flow=FlowConfig(side_px=64)))


def of_dataset(settings: Settings, model: str, uri: str) -> dict[str, object]:
    found = dataset.segment_dataset(
        uri, replace(QUICK, folder=model), settings, on_clip=lambda clip, done, total: print(clip.clip, flush=True)
    )
    return asdict(found)


def of_footage(settings: Settings, model: str, footage: str, out: str) -> dict[str, object]:
    told = {0}

    def tell(now):
        if now.stage == "done" and now.frames_done not in told:  # not what an earlier run has made
            told.add(now.frames_done)
            print(now.clip, flush=True)

    found = segment([footage], replace(QUICK, folder=model).load(), out, on_progress=tell, settings=settings)
    return {"num_clips": len(found.clips), "failed": [each.source for each in found.rejections]}


def main(ray_address: str, what: str, *places: str) -> None:
    dataset.PUBLISH_SECONDS = 0.5  # the clips are small
    retries.PAUSES_SECONDS = (2.0,) * 10
    settings = Settings(ray_address=ray_address, ingest_actors=2, device="cpu")
    print("begun", flush=True)
    print(json.dumps({"dataset": of_dataset, "footage": of_footage}[what](settings, *places)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
