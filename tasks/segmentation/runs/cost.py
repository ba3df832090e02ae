"""Estimates the time and storage that segmenting footage takes, by segmenting a sample of it.

The time per frame hardly depends on the resolution, but still images take longer than video frames. Only the start of a
long clip is sampled, so per-clip costs such as self-training are overcounted and long videos finish somewhat earlier.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path

from tasks.base.errors import FootageError, Rejection
from tasks.base.settings import Settings
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.footage.search import FootageItem
from tasks.ingest.cost import Cost, CostSample, ExpectedSize, Samples, sampled_cost
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import map_items, should_parallelise
from tasks.segmentation.results.write import frame_rate
from tasks.segmentation.runs.clip_run import ClipTask, SegmentOptions, segment_task
from tasks.segmentation.runs.segment import reject_crash, workload
from tasks.visualisation.video import VideoWriter

SAMPLE_FRAMES = 250
"""Maximum frames of a sample; above 8 seconds at 30 frames/s, so it runs like a long clip."""


def estimate_masks(
    clips: Sequence[ClipTask],
    footage: Mapping[str, ExpectedSize],
    spec: PredictorSpec,
    options: SegmentOptions,
    settings: Settings,
) -> Cost | None:
    """Segment a sample in the same processes as ``segment``, and extrapolate to all clips; nothing else is written.

    ``footage`` comes from ``read_headers``. Returns None if no sample could be segmented.
    """

    def measure(chosen: Sequence[ClipTask], samples: Samples) -> int:
        def take(clip: ClipTask, found: CostSample | Rejection | BaseException) -> None:
            outcome: CostSample | Rejection = reject_crash(clip, found)
            samples[clip.source] = f"{outcome.reason}, {outcome.detail}" if isinstance(outcome, Rejection) else outcome

        limit = len(clips) if should_parallelise(spec, workload(clips, spec), settings) else 0  # as in the real run
        reads = {"the footage": [clip.source for clip in chosen]}
        return map_items(spec, chosen, partial(_sample, options), take, settings, limit=limit, reads=reads)

    kinds = [[clip for clip in clips if (clip.item.kind == "image") == is_image] for is_image in (False, True)]
    return sampled_cost(kinds, footage, measure, by_frames=True)


def _sample(options: SegmentOptions, loaded: LoadedPredictor, clip: ClipTask) -> CostSample | Rejection:
    """Segment the start of a clip into a temporary folder."""
    with tempfile.TemporaryDirectory(prefix="gwm-plan-") as name:
        out = Path(name) / "out"
        try:
            start = replace(clip, item=start_of(clip.item, Path(name), options.decode))
            found = segment_task(str(out), options, loaded, start)
        except FootageError as error:
            return Rejection(source=clip.source, reason=error.reason, detail=error.detail)
        if isinstance(found, Rejection):
            return found
        height, width = found.size or (0, 0)
        return CostSample(
            num_frames=found.num_frames,
            num_pixels=found.num_frames * height * width,
            seconds=found.seconds,
            num_bytes=sum(file.stat().st_size for file in (out / found.name).rglob("*") if file.is_file()),
        )


def start_of(item: FootageItem, folder: Path, decode: DecodeOptions | None = None) -> FootageItem:
    """Write the first frames of a clip as a video in ``folder``; a short clip is returned unchanged."""
    decode = decode or DecodeOptions()
    header = probe(item, decode.limits())
    if header.num_frames is not None and header.num_frames <= SAMPLE_FRAMES:
        return item
    video = folder / f"{item.clip}.mp4"
    with VideoWriter(video, fps=frame_rate(header, decode), pixel_aspect=header.pixel_aspect) as writer:
        for frame in islice(iterate_frames(item, decode), SAMPLE_FRAMES):
            writer.write(frame.image, frame.time_seconds)
    return FootageItem(uri=str(video), clip=item.clip, kind="video")
