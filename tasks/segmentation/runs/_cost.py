"""Estimate what masks of much footage take, by segmenting a small sample of it as ``segment`` would.

A frame takes about as long in one video as in another, whatever its size, and still images take longer than frames. A
clip that is no longer than a sample is measured as it is. Of longer ones the start is taken: what a clip takes once,
such as the fit to it, is counted for every so many frames then, so that long videos take somewhat less than estimated.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING

from tasks.errors import FootageError, Rejection
from tasks.footage import DecodeOptions, FootageItem, iterate_frames, probe
from tasks.segmentation.results import frame_rate
from tasks.segmentation.runs._clip_run import ClipRun
from tasks.segmentation.runs._segment import SegmentJob
from tasks.segmentation.runs._workers import ClipTask, ClipWorkers
from tasks.settings import Settings
from tasks.visualisation.video import VideoWriter

if TYPE_CHECKING:  # it imports Ray, which a single clip and the review page do without
    from tasks.ingest import Cost, Footage, Sample

SAMPLE_FRAMES = 144
"""Frames of a sample at most: from 128 on a clip is looked at as a long one (``choose_stride``)."""


def estimate_masks(
    clips: Sequence[ClipTask], footage: Mapping[str, Footage], job: SegmentJob, settings: Settings
) -> Cost | None:
    """Segment a sample in the same processes as ``segment``, and extrapolate to all clips; nothing else is written.

    footage: by ``read_headers``. Returns None if no sample could be segmented.
    """
    from tasks.ingest import add_up, choose_samples

    kinds = [[clip for clip in clips if (clip.item.kind == "image") == is_image] for is_image in (False, True)]
    chosen = [clip for kind in kinds for clip in choose_samples(kind, footage)]
    workers = ClipWorkers(start=partial(_sampler, job.for_workers()), needs=job.needs, settings=settings)
    samples: dict[str, Sample] = {}
    problems: list[str] = []

    def take(clip: ClipTask, outcome: Sample | Rejection) -> None:
        if isinstance(outcome, Rejection):
            problems.append(f"{clip.source}: {outcome.reason}, {outcome.detail}")
        else:
            samples[clip.source] = outcome

    if workers.are_worth_it(len(clips)):
        num_workers = workers.run(chosen, take, shared_by=len(clips))
    else:
        num_workers = workers.run_here(chosen, take)
    return add_up(kinds, footage, samples, num_workers, problems, by_frames=True) if samples else None


def _sampler(job: SegmentJob, device: str) -> Callable[[ClipTask], Sample | Rejection]:
    """Return what segments the start of a clip into a temporary folder."""
    from tasks.ingest import Sample

    model, flow = job.load(device)

    def sample(clip: ClipTask) -> Sample | Rejection:
        with tempfile.TemporaryDirectory(prefix="gwm-plan-") as name:
            folder, out = Path(name), Path(name) / "out"
            run = ClipRun.build(model, out, flow, job.options, job.adaptation, device, lambda now: None)
            try:
                start = replace(clip, item=start_of(clip.item, folder))
            except FootageError as error:
                return Rejection(source=clip.source, reason=error.reason, detail=error.detail)
            found = run.segment_or_reject(start)
            if isinstance(found, Rejection):
                return found
            height, width = found.size or (0, 0)
            return Sample(
                num_frames=found.num_frames,
                num_pixels=found.num_frames * height * width,
                seconds=found.seconds,
                num_bytes=sum(file.stat().st_size for file in (out / found.name).rglob("*") if file.is_file()),
            )

    return sample


def start_of(item: FootageItem, folder: Path) -> FootageItem:
    """Return the first frames of a clip as a video in ``folder``; the clip itself where it has no more."""
    header = probe(item)
    if header.num_frames is not None and header.num_frames <= SAMPLE_FRAMES:
        return item
    video = folder / f"{item.clip}.mp4"
    with VideoWriter(video, fps=frame_rate(header, DecodeOptions()), pixel_aspect=header.pixel_aspect) as writer:
        for frame in islice(iterate_frames(item), SAMPLE_FRAMES):
            writer.write(frame.image, frame.time_seconds)
    return FootageItem(uri=str(video), clip=item.clip, kind="video")
