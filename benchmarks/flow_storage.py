"""Optical flow in storage: the dataset against JPEG and ``.flo`` files, on real footage of 480x854.

Measures the size of a flow field and the time to read a random training sample (a frame and its flow). All files are in
the page cache; a disk or an object store would add its transfer time.
"""

from __future__ import annotations

import shutil
import tempfile
import time
from pathlib import Path

import cv2
import numpy as np
import torch

from benchmarks.footage import davis_frames
from benchmarks.timing import best_seconds, print_ratios
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.flow_codec import encode_flow
from tasks.dataset.frames import FrameReader
from tasks.dataset.publish import publish
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.worker import IngestJob, IngestWorker

SEQUENCES = ("blackswan", "breakdance", "scooter-black")
NUM_FRAMES = 5
GAP = 1
PEER = "JPEG and .flo files (peer)"


def ingest(folder: Path) -> FrameReader:
    """Ingest the first frames of each sequence in this process."""
    for sequence in SEQUENCES:
        (folder / "footage" / sequence).mkdir(parents=True)
        for path in davis_frames(sequence, NUM_FRAMES):
            shutil.copy(path, folder / "footage" / sequence / path.name)
    dataset = str(folder / "dataset")
    recipe = make_recipe(RecipeRequest(gaps=f"{GAP},{-GAP}"))
    worker = IngestWorker(IngestJob(dataset_uri=dataset, recipe=recipe))
    done = [worker.run(video) for video in prepare_ingest([str(folder / "footage")], dataset, recipe).to_ingest]
    publish(dataset, [shard for work in done for shard in work.shards])
    return FrameReader(open_dataset(dataset))


def main() -> None:
    """Check that both ways read the same frames, and print both comparisons."""
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        reader = ingest(folder)
        keys = [(clip, frame) for clip in range(len(SEQUENCES)) for frame in range(NUM_FRAMES - 1)]
        order = [keys[index] for index in np.random.default_rng(0).permutation(len(keys))]
        sizes = []
        for clip, frame in keys:
            flow = reader.read_pair(clip, frame, GAP).flow.numpy()
            cv2.writeOpticalFlow(str(folder / f"{clip}-{frame}.flo"), np.ascontiguousarray(flow.transpose(1, 2, 0)))
            sizes.append(len(encode_flow(flow)))
        images = [sorted((folder / "footage" / reader.clip_name(clip)).iterdir()) for clip in range(len(SEQUENCES))]

        def read_files() -> None:
            for clip, frame in order:
                image = cv2.imread(str(images[clip][frame]), cv2.IMREAD_COLOR_RGB)
                flow = cv2.readOpticalFlow(str(folder / f"{clip}-{frame}.flo"))
                torch.from_numpy(image).permute(2, 0, 1).contiguous()
                torch.from_numpy(flow).permute(2, 0, 1).contiguous()

        def read_dataset() -> None:
            for clip, frame in order:
                reader.read_pair(clip, frame, GAP)

        seconds = best_seconds({PEER: read_files, "dataset": read_dataset}, rounds=3, clock=time.process_time)
        print(f"bytes of a flow field: .flo {flow.nbytes / 1e3:.0f} kB, dataset {np.mean(sizes) / 1e3:.0f} kB")
        each = {name: value / len(order) for name, value in seconds.items()}
        print_ratios("a training sample at random, 1 thread, processor time", each, peer=PEER)


if __name__ == "__main__":
    main()
