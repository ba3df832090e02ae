"""CPU time and storage of an ingest per minute of 1080p video, with dense DIS flow and with flow on keyframes.

python -m benchmarks.keyframes VIDEO [--weights RAFT_SMALL]
"""

from __future__ import annotations

import argparse
import tempfile
from itertools import islice
from pathlib import Path

import av
import psutil

from tasks.base.options import RecipeRequest
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.worker import IngestJob, IngestWorker

NUM_FRAMES = 48
FRAME_RATE = 25


def enlarge(source: Path, target: Path, num_frames: int) -> str:
    """Write the first frames of a video as 1080p H.264."""
    with av.open(source) as given, av.open(target, "w") as out:
        stream = out.add_stream("libx264", FRAME_RATE, {"preset": "veryfast"}, width=1920, height=1080)
        for frame in islice(given.decode(video=0), num_frames):
            out.mux(stream.encode(av.VideoFrame.from_ndarray(frame.to_ndarray(format="rgb24"))))
        out.mux(stream.encode())
    return str(target)


def cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants, including those that they have waited for."""
    own = psutil.Process()
    return float(sum(sum(process.cpu_times()[:4]) for process in (own, *own.children(recursive=True))))


def main() -> None:
    """Print a row for each recipe."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("video", type=Path)
    parser.add_argument("--weights")
    given = parser.parse_args()
    requests = {
        "dense DIS": RecipeRequest(),
        "--keyframes": RecipeRequest(keyframes=True, estimator="raft-small", weights=given.weights),
        "--keyframes --gaps 2": RecipeRequest(keyframes=True, estimator="raft-small", weights=given.weights, gaps="2"),
        "--keyframes --estimator dis": RecipeRequest(keyframes=True, estimator="dis"),
        "--keyframes --estimator none": RecipeRequest(keyframes=True, estimator="none"),
    }
    with tempfile.TemporaryDirectory() as folder:
        videos = [enlarge(given.video, Path(folder) / f"{count}.mp4", count) for count in (3, NUM_FRAMES)]
        for name, request in requests.items():
            job = IngestJob(dataset_uri=f"{folder}/dataset", recipe=make_recipe(request), weights=request.weights)
            warm_up, video = prepare_ingest(videos, job.dataset_uri, job.recipe).to_ingest
            worker = IngestWorker(job)
            worker.run(warm_up)
            before = cpu_seconds()
            shards = worker.run(video).shards
            minutes = sum(shard.num_rows for shard in shards) / FRAME_RATE / 60
            seconds = cpu_seconds() - before
            megabytes = sum(shard.num_bytes for shard in shards) / 1e6
            print(f"{name:30} {seconds / minutes:6.0f} CPU-seconds {megabytes / minutes:6.0f} MB per minute")


if __name__ == "__main__":
    main()
