"""Proposes frames for a person to label, and writes them with a model's objects, for review or for a labelling tool.

Their names lead back to their clips (``tasks/annotations/matching.py``), so the labels get the footage around them.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cache
from itertools import groupby

from model.video.predictor import FramePrediction
from tasks.base.errors import DatasetError
from tasks.base.progress import OnProgress
from tasks.dataset.annotations import read_annotations
from tasks.dataset.frames import FrameReader
from tasks.dataset.snapshot import DatasetSnapshot
from tasks.dataset.windows import WINDOW_FRAMES, Window, sample_windows, spread
from tasks.footage.frames import DecodeOptions, Frame
from tasks.footage.identity import video_id
from tasks.footage.search import FootageItem
from tasks.inspection.detection import coco_json
from tasks.inspection.detection_frames import TimedFrame
from tasks.prediction.clips import predict_clip, stored_clip
from tasks.prediction.spec import LoadedPredictor
from tasks.segmentation.outlines import class_numbers, outlines_in, yolo_lines, yolo_names
from tasks.segmentation.provenance import provenance_of
from tasks.segmentation.results.finished import record_of, write_records
from tasks.segmentation.results.gallery import refresh_gallery
from tasks.segmentation.results.result_folder import RESULT_FILE, ResultFolder
from tasks.segmentation.results.write import draw_frames, write_clip
from tasks.storage.location import Location
from tasks.training.data.selection import shows_motion
from tasks.visualisation.pictures import jpeg_bytes

NUM_PROPOSED = 10

_MIN_GAP_SECONDS = 0.5  # from a frame that is labelled already, if the footage is long enough
_SAME_SECONDS = 1e-3
_JPEG_QUALITY = 95
_NOTICE = "Model-labelled by gwm, to be corrected by a person."

Proposal = tuple[TimedFrame, Frame, FramePrediction]


def propose_frames(dataset: DatasetSnapshot, count: int = NUM_PROPOSED) -> list[tuple[Window, TimedFrame]]:
    """Return evenly spaced frames of windows in which something moves, and for which the cameras take turns.

    Raises DatasetError if all of these are labelled.
    """
    labelled = read_annotations(dataset)
    budget = WINDOW_FRAMES * (count + len({each.excerpt.key for each in labelled}))
    windows = sample_windows([dataset], budget, shows_motion=cache(shows_motion)).windows
    gaps = list[tuple[float, Window, TimedFrame]]()
    for window in sorted(windows, key=lambda each: each.key):
        reader = FrameReader.of_clip(window.dataset, window.clip)
        times = [each.seconds for each in labelled if each.excerpt.source == window.clip.source]
        frames = (TimedFrame(window.clip, index, reader.read_seconds(0, index)) for index in window.frames)
        gaps += [(min((abs(it.seconds - at) for at in times), default=math.inf), window, it) for it in frames]
    least = min(_MIN_GAP_SECONDS, max((gap for gap, _, _ in gaps), default=0) / 2)
    if not (candidates := [(window, frame) for gap, window, frame in gaps if gap > max(least, _SAME_SECONDS)]):
        raise DatasetError(f"all footage of {dataset.uri} is labelled: ingest more")
    return list(spread(candidates, count))


def segment_proposals(
    frames: Sequence[tuple[Window, TimedFrame]], loaded: LoadedPredictor, on_progress: OnProgress
) -> Iterator[Proposal]:
    """Yield each frame with its objects, which the predictor finds in the frame's whole window."""
    done = 0
    on_progress(done, len(frames))
    for window, own in groupby(frames, lambda each: each[0]):
        wanted = {window.frames.index(timed.index): timed for _, timed in own}
        clip = stored_clip(FrameReader.of_clip(window.dataset, window.clip), 0, window.frames)
        for frame, found in predict_clip(loaded.predictor, clip, only=wanted):
            yield wanted[frame.index], frame, found
            on_progress(done := done + 1, len(frames))


def write_for_review(proposals: Iterator[Proposal], loaded: LoadedPredictor, out: Location) -> list[str]:
    """Write each frame as a photo with a result of its own, and return their names. Earlier results stay."""
    results = ResultFolder(out)
    names = []
    for timed, frame, found in proposals:
        names.append(name := timed.name)
        if (out / name / RESULT_FILE).exists():
            continue
        file = _write_image(out / "frames", timed, frame)
        item = FootageItem(uri=file.uri, clip=name, kind="image")
        origin = provenance_of(item, video_id(item), loaded)
        drawn = draw_frames([(replace(frame, index=0, time_seconds=0.0, source_name=file.name), found)])
        with results.scratch(name) as folder:
            summary = write_clip(item, drawn, folder, DecodeOptions(), provenance=origin)
            write_records(folder, summary, record_of(summary, loaded.model), origin, f"proposal-{loaded.digest}")
            results.publish(folder, name)
    refresh_gallery(results)
    return names


def write_for_tool(proposals: Iterator[Proposal], loaded: LoadedPredictor, out: Location, output: str) -> None:
    """Write the images with their objects in one of ``DETECTION_FORMATS``."""
    labelled = []
    for timed, frame, found in proposals:
        _write_image(out / "images", timed, frame)
        labelled.append((timed, outlines_in(found.ids, {n: kind.name for n, kind in found.kinds.items()})))
    known = loaded.model.kinds.names if loaded.model.kinds else ()
    classes = class_numbers([*known, *(each.kind for _, outlines in labelled for each in outlines)])
    if output == "coco":
        (out / "annotations/instances_default.json").write_bytes(coco_json(labelled, classes, _NOTICE))
        return
    for timed, outlines in labelled:
        lines = yolo_lines(outlines, (timed.clip.height, timed.clip.width), classes)
        (out / f"labels/{timed.name}.txt").write_bytes(lines)
    (out / "data.yaml").write_bytes(f"# {_NOTICE}\ntrain: images\nval: images\n{yolo_names(classes)}".encode())


def _write_image(folder: Location, timed: TimedFrame, frame: Frame) -> Location:
    file = folder / f"{timed.name}.jpg"
    file.write_bytes(jpeg_bytes(frame.image, quality=_JPEG_QUALITY))
    return file
