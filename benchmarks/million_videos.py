"""CPU time and memory of the process that drives an ingest, and how they grow with the number of videos.

Plan, pool, progress, checks of shards and transactions are real. A fake worker writes a tiny file for each video and
rejects one video in a hundred. ``--actors 0`` calls it in this process, without Ray. A small ingest runs first, so that
imports do not count.
"""

from __future__ import annotations

import argparse
import hashlib
import io
import resource
import tempfile
import time
from contextlib import redirect_stdout
from pathlib import Path
from unittest.mock import patch

from tasks.base.errors import FootageError
from tasks.base.options import IngestPolicy
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.clips import ClipFacts
from tasks.dataset.fingerprint import NUM_BYTES
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.snapshot import WrittenShard
from tasks.footage.search import FootageItem
from tasks.ingest.ingest import run_ingest
from tasks.ingest.outcome import VideoOutcome
from tasks.ingest.plan import IngestPlan, PlannedVideo, WantedVideo
from tasks.ingest.worker import IngestJob, WorkDone, rejection_of

RECIPE = Recipe(schema_version=SCHEMA_VERSION)
FRAMES_PER_VIDEO = 100
SHARD_BYTES = 64
REJECTED_EVERY = 100
WARM_UP_VIDEOS = 400
NUM_LINES = 10
VIDEOS_BY_DEFAULT = 20_000


class FakeWorker:
    """Stands in for ``IngestWorker``."""

    def __init__(self, job: IngestJob) -> None:
        self._frames = Path(job.dataset_uri) / "frames"
        self._frames.mkdir(parents=True, exist_ok=True)

    def run(self, video: PlannedVideo) -> WorkDone:
        if is_rejected(video):
            rejection = rejection_of(video, RECIPE, FootageError("corrupt", "one in a hundred"))
            return WorkDone(shards=(), rejection=rejection, seconds=0.0)
        name = f"{video.wanted.video_id[:16]}-000000-{video.wanted.video_id[:24]}.parquet"
        (self._frames / name).write_bytes(bytes(SHARD_BYTES))
        shard = WrittenShard(
            path=name,
            num_bytes=SHARD_BYTES,
            num_rows=FRAMES_PER_VIDEO,
            first_frame=0,
            video_id=video.wanted.video_id,
            recipe=RECIPE,
            clip=video.clip,
            source=video.source,
            width=854,
            height=480,
            time_range=(0.0, FRAMES_PER_VIDEO / 25),
        )
        return WorkDone(shards=(shard,), clips=(_facts(shard),), rejection=None, seconds=0.0)


def is_rejected(video: PlannedVideo) -> bool:
    """Return whether the fake worker rejects a video."""
    return video.clip.endswith(f"{REJECTED_EVERY - 1:02}")


def _facts(shard: WrittenShard) -> ClipFacts:
    """Return clip facts with a random fingerprint, so that the clip is never a duplicate."""
    return ClipFacts(
        video_id=shard.video_id,
        recipe_hash=RECIPE.hash(),
        shot=0,
        clip=shard.clip,
        source=shard.source,
        first_frame=0,
        num_frames=shard.num_rows,
        seconds=4.0,
        mean_motion=0.01,
        too_short=False,
        is_static=False,
        fingerprint=hashlib.shake_128(shard.video_id.encode()).digest(NUM_BYTES),
    )


def fake_plan(num_videos: int, policy: IngestPolicy) -> IngestPlan:
    """Return a plan for videos that do not exist."""
    return IngestPlan(recipe=RECIPE, videos=tuple(map(_fake_video, range(num_videos))), policy=policy)


def _fake_video(number: int) -> PlannedVideo:
    clip = f"camera_{number:07d}"
    item = FootageItem(uri=f"s3://footage/site-{number % 97}/{clip}.mp4", clip=clip, kind="video")
    wanted = WantedVideo(item=item, video_id=hashlib.sha256(clip.encode()).hexdigest())
    return PlannedVideo(wanted=wanted, action="ingest", reason="new", explanation="new")


def peak_megabytes() -> float:
    """Return the peak memory of this process."""
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


def simulate(num_videos: int, actors: int, folder: Path, policy: IngestPolicy | None = None) -> dict[str, float]:
    """Ingest, check that each video is stored or rejected, and return the costs. Prints ten lines on the way."""
    dataset = str(folder / "dataset")
    plan = fake_plan(num_videos, policy or IngestPolicy())
    planned = peak_megabytes()
    started = time.monotonic()
    part = max(1, num_videos // NUM_LINES)
    started_cpu = last = time.process_time()
    num_done = 0

    def tell(outcome: VideoOutcome) -> None:
        nonlocal last, num_done
        num_done += 1
        if num_done % part == 0:
            now = time.process_time()
            print(
                f"  {num_done:>9} videos  {time.monotonic() - started:7.1f} s  "
                f"{(now - last) / part * 1e3:6.3f} ms of CPU per video  peak {peak_megabytes():.0f} MB",
                flush=True,
            )
            last = now

    with patch("tasks.ingest.ingest.IngestWorker", FakeWorker):
        summary = run_ingest(plan, dataset, Settings(ingest_actors=actors), on_video=tell)
    seconds = time.monotonic() - started
    cpu_seconds = time.process_time() - started_cpu
    rejected = sum(map(is_rejected, plan.videos))
    num_there = len(open_dataset(dataset).videos)
    if (summary.num("ingested"), num_there, summary.num("rejected")) != (*2 * [num_videos - rejected], rejected):
        raise AssertionError(f"{summary.num('ingested')} ingested, {num_there} there, of {num_videos}")
    return {
        "seconds": seconds,
        "cpu_ms_a_video": 1e3 * cpu_seconds / num_videos,
        "commits": (summary.version or 0) + 1,
        "driver_megabytes": peak_megabytes() - planned,
        "peak_megabytes": peak_megabytes(),
    }


def main(arguments: list[str] | None = None) -> None:
    """Print the costs of a simulated ingest, and the time to open the dataset afterwards."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks million_videos", description=main.__doc__)
    parser.add_argument("--videos", type=int, default=VIDEOS_BY_DEFAULT)
    parser.add_argument("--actors", type=int, default=0, help="Ray actors; 0 measures the driver alone")
    parser.add_argument("--folder", help="folder for the dataset; default: a temporary one")
    parser.add_argument("--open", action="store_true", help="also time opening the finished dataset")
    options = parser.parse_args(arguments or [])
    with tempfile.TemporaryDirectory(dir=options.folder) as folder:
        with redirect_stdout(io.StringIO()):
            simulate(WARM_UP_VIDEOS, options.actors, Path(folder) / "warm-up")
        taken = simulate(options.videos, options.actors, Path(folder))
        print(", ".join(f"{name} {value:.3f}".rstrip("0").rstrip(".") for name, value in taken.items()))
        if options.open:
            started = time.monotonic()
            num_videos = len(open_dataset(str(Path(folder) / "dataset")).videos)
            print(f"opened {num_videos} videos: {time.monotonic() - started:.1f} s, peak {peak_megabytes():.0f} MB")


if __name__ == "__main__":
    main()
