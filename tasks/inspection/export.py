"""Write a dataset version as files for other tools.

``webdataset``: tar files with one sample per frame, named ``<clip>/<frame>``::

    gwm-000000.tar    fox/00000.jpg  fox/00000.png  fox/00000.objects.png  fox/00000.flow_p1.npy  fox/00000.json ...

``frames``: the DAVIS folder layout, which ``gwm ingest`` and benchmark code read::

    JPEGImages/<clip>/00000.jpg  Annotations/<clip>/00000.png  Flows_gap1/<clip>/00000.flo  Flows_gap-1/<clip>/00001.flo

The masks of ``gwm segment-dataset`` go to ``00000.objects.png`` or the folder ``Objects``: 0 for the background, else
the object's id.

``yolo`` and ``coco``: a sample of the frames, labelled with those objects (``detection.py``).

Images and annotations are the stored bytes; optical flow is float32 in pixels. Exports are reproducible byte for byte.
A resumed export skips finished tars and clips; ``gwm_export.json`` is written last.
"""

from __future__ import annotations

import io
import json
import struct
import tarfile
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import DatasetError, InputError, StorageError
from tasks.base.local_paths import hide_path
from tasks.base.progress import OnProgress, no_progress, visit
from tasks.base.release import VERSION, refuse_newer
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.masks import read_objects, with_masks
from tasks.dataset.rows import StoredRow, read_shard_rows
from tasks.dataset.schema import flow_column
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip, StoredShard
from tasks.inspection.detection import DETECTION_FORMATS, write_detection
from tasks.inspection.detection_frames import DEFAULT_MAX_FRAMES, select_frames
from tasks.storage.hashing import hash_bytes
from tasks.storage.location import Location, prove_writable

DEFAULT_TAR_BYTES = 1_000_000_000
"""Size of a tar file: WebDataset's documentation recommends about a gigabyte."""

PLAN_FILE = "gwm_export_plan.json"
MANIFEST_FILE = "gwm_export.json"
EXPORT_FORMATS = ("webdataset", "frames", *DETECTION_FORMATS)
_COLUMNS = ("frame_index", "time_seconds", "jpeg", "annotation")
_FLO_MAGIC = 202021.25  # of Middlebury's .flo: "PIEH" as a float32


@dataclass(frozen=True, kw_only=True)
class ExportPart:
    """A tar file or a clip. After an interruption an unfinished part is written again as a whole."""

    name: str
    shards: tuple[tuple[StoredClip, StoredShard], ...]


@dataclass(frozen=True, kw_only=True)
class ExportSummary:
    """Result of an export. num_written: parts written by this call; the others existed."""

    uri: str
    output: str
    num_parts: int
    num_written: int
    num_frames: int
    note: str = ""


def export_dataset(
    snapshot: DatasetSnapshot,
    target: Location,
    *,
    output: str,
    gaps: Sequence[int] | None = None,
    masks: str | None = None,
    max_tar_bytes: int = DEFAULT_TAR_BYTES,
    max_frames: int | None = None,
    on_progress: OnProgress = no_progress,
) -> ExportSummary:
    """Write a version of a dataset into ``target``, which must be empty or contain the same export, unfinished.

    Raises InputError, DatasetError or StorageError for a request that can not be carried out, before anything is
    written, and DatasetError if a shard can not be read.

    ``output`` is one of EXPORT_FORMATS. ``gaps`` are the frame gaps of the flow to write; None takes those that all
    clips have. ``masks`` selects the method whose masks are written, as in ``with_masks``. ``max_frames`` limits a
    detection dataset.
    """
    snapshot = with_masks(snapshot, masks)
    if output not in EXPORT_FORMATS:
        raise InputError(f"format {output!r}: expected one of {', '.join(EXPORT_FORMATS)}")
    if output in DETECTION_FORMATS:
        if gaps:
            raise InputError(f"gaps {list(gaps)}: the format {output} holds no optical flow, so leave out --gaps")
        return _export_detection(snapshot, target, output, max_frames, on_progress)
    if max_frames is not None:
        raise InputError(f"max_frames={max_frames}: the format {output} holds all frames, so leave out --max-frames")
    return _export_clips(snapshot, target, output, _checked_gaps(snapshot, gaps), max_tar_bytes, on_progress)


def _export_clips(
    snapshot: DatasetSnapshot,
    target: Location,
    output: str,
    gaps: tuple[int, ...],
    max_tar_bytes: int,
    on_progress: OnProgress,
) -> ExportSummary:
    if output == "webdataset":
        parts = tar_parts(snapshot.clips, gaps, max_tar_bytes)
        write = _write_tar
    else:
        whole = [(clip.clip, tuple((clip, shard) for shard in clip.shards)) for clip in snapshot.clips]
        parts = tuple(ExportPart(name=name, shards=shards) for name, shards in whole)
        write = _write_clip
    clips = [[clip.clip, *clip.key, clip.num_frames] for clip in snapshot.clips]
    plan = _identity(snapshot, output) | {
        "gaps": list(gaps),
        "clips_sha256": _hash_json(clips),
        "num_clips": len(clips),
        "num_frames": snapshot.num_frames,
        "num_parts": len(parts),
    }
    _store_or_check_plan(target, plan)
    num_written = sum(visit(partial(write, snapshot, target, gaps), parts, on_progress, lambda part: part.name))
    (target / MANIFEST_FILE).write_bytes(json.dumps(plan, indent=1).encode())
    return ExportSummary(
        uri=target.uri, output=output, num_parts=len(parts), num_written=num_written, num_frames=snapshot.num_frames
    )


def _export_detection(
    snapshot: DatasetSnapshot, target: Location, output: str, max_frames: int | None, on_progress: OnProgress
) -> ExportSummary:
    selection = select_frames(snapshot, DEFAULT_MAX_FRAMES if max_frames is None else max_frames, on_progress)
    names = [f"{split}/{frame.name}" for split, frames in selection.splits.items() for frame in frames]
    plan = _identity(snapshot, output) | {"selection": _hash_json(names), "num_frames": len(names)}
    _store_or_check_plan(target, plan)
    num_written = write_detection(snapshot, selection, target, output, on_progress)
    (target / MANIFEST_FILE).write_bytes(json.dumps({**plan, "labels": selection.notice}, indent=1).encode())
    return ExportSummary(
        uri=target.uri,
        output=output,
        num_parts=len(selection.parts),
        num_written=num_written,
        num_frames=len(names),
        note=f"{selection.report} {selection.notice} Look at contact_sheet.jpg before training.",
    )


def tar_parts(clips: Sequence[StoredClip], gaps: Sequence[int], max_bytes: int) -> tuple[ExportPart, ...]:
    """Pack shards, in their order, into tars of about ``max_bytes``, one shard at least.

    Sizes are estimated from the log, with optical flow as float32, so the packing is the same on every machine.
    """
    tars: list[list[tuple[StoredClip, StoredShard]]] = []
    free = 0
    for clip in clips:
        for shard in clip.shards:
            size = shard.num_bytes + shard.num_rows * len(gaps) * 8 * clip.width * clip.height
            if size > free:
                tars.append([])
                free = max_bytes
            tars[-1].append((clip, shard))
            free -= size
    return tuple(ExportPart(name=f"gwm-{number:06d}.tar", shards=tuple(tar)) for number, tar in enumerate(tars))


def _checked_gaps(snapshot: DatasetSnapshot, gaps: Sequence[int] | None) -> tuple[int, ...]:
    taken = snapshot.gaps if gaps is None else tuple(gaps)
    if missing := sorted(set(taken) - set(snapshot.gaps)):
        raise DatasetError(
            f"{snapshot.pin} has optical flow over gaps {snapshot.gaps} in all its clips, asked for {missing} too: "
            "export fewer gaps, or ingest with these"
        )
    return taken


def _store_or_check_plan(target: Location, plan: dict[str, Any]) -> None:
    """Write the plan into an empty folder, or check that the stored one is equal; raises StorageError otherwise."""
    prove_writable(target)
    file = target / PLAN_FILE
    if not file.exists():
        if target.list() or target.list_folders():
            raise StorageError(
                f"{target.uri} is not empty and holds no {PLAN_FILE}: choose an empty folder to export to"
            )
        file.write_bytes(json.dumps({**plan, "plan_format": 1, "release": VERSION}, indent=1).encode())
        return
    there = json.loads(file.read_bytes())
    there["dataset"] = hide_path(str(there.get("dataset")))  # earlier releases stored its folder
    refuse_newer(there.get("plan_format", 1), 1, file.uri, there.get("release"))
    if differing := [key for key in plan if there.get(key) != plan[key]]:
        raise StorageError(
            f"{target.uri} holds another export, with another {', '.join(differing)}: choose another folder"
        )


def _identity(snapshot: DatasetSnapshot, output: str) -> dict[str, Any]:
    """Return what the plans of all formats hold. The masks' shards are hashed, since a later run may replace them."""
    paths = sorted(shard.path for clip in snapshot.masks.values() for shard in clip.shards)
    masks = _hash_json(paths) if paths else None
    return {"format": output, "dataset": hide_path(snapshot.uri), "version": snapshot.version, "masks": masks}


def _hash_json(value: object) -> str:
    return hash_bytes(json.dumps(value).encode())


def _rows(snapshot: DatasetSnapshot, part: ExportPart, gaps: Sequence[int]) -> Iterator[tuple[StoredClip, StoredRow]]:
    """Yield the rows of a part, each with the PNG of its objects, or None, under ``objects``."""
    columns = (*_COLUMNS, *(flow_column(gap) for gap in gaps))
    for clip, shard in part.shards:
        found = read_objects(snapshot, clip, frames=range(shard.first_frame, shard.first_frame + shard.num_rows))
        for row in read_shard_rows(snapshot.frames / shard.path, columns):
            objects = next(found, None)
            yield clip, {**row, "objects": None if objects is None else cv2.imencode(".png", objects)[1].tobytes()}


def _write_tar(snapshot: DatasetSnapshot, target: Location, gaps: Sequence[int], part: ExportPart) -> bool:
    """Write one tar unless it exists; return whether it was written."""
    place = target / part.name
    if place.exists():
        return False
    with tempfile.TemporaryDirectory(prefix="gwm-export-") as folder:
        file = Path(folder) / part.name
        with tarfile.open(file, "w", format=tarfile.PAX_FORMAT) as tar:
            for clip, row in _rows(snapshot, part, gaps):
                for extension, data in _sample_files(clip, row, gaps):
                    entry = tarfile.TarInfo(f"{clip.clip}/{row['frame_index']:05d}.{extension}")  # no time, no user
                    entry.size = len(data)
                    tar.addfile(entry, io.BytesIO(data))
        return place.upload_new(file)


def _write_clip(snapshot: DatasetSnapshot, target: Location, gaps: Sequence[int], part: ExportPart) -> bool:
    """Write the files of one clip unless they exist. Each image is written last, so it marks a complete frame."""
    if (target / f"JPEGImages/{part.name}/{sum(shard.num_rows for _, shard in part.shards) - 1:05d}.jpg").exists():
        return False
    for _, row in _rows(snapshot, part, gaps):
        stem = f"{part.name}/{row['frame_index']:05d}"
        for gap, flow in _flows(row, gaps):
            (target / f"Flows_gap{gap}/{stem}.flo").write_bytes(flo_bytes(flow))
        if row["annotation"] is not None:
            (target / f"Annotations/{stem}.png").write_bytes(row["annotation"])
        if row["objects"] is not None:
            (target / f"Objects/{stem}.png").write_bytes(row["objects"])
        (target / f"JPEGImages/{stem}.jpg").write_bytes(row["jpeg"])
    return True


def _sample_files(clip: StoredClip, row: StoredRow, gaps: Sequence[int]) -> Iterator[tuple[str, bytes]]:
    """Yield (extension, content) of a frame; there is no png without an annotation."""
    yield "jpg", row["jpeg"]
    if row["annotation"] is not None:
        yield "png", row["annotation"]
    if row["objects"] is not None:
        yield "objects.png", row["objects"]
    for gap, flow in _flows(row, gaps):
        stream = io.BytesIO()
        np.save(stream, flow, allow_pickle=False)
        yield f"{flow_column(gap)}.npy", stream.getvalue()
    facts = {
        "clip": clip.clip,
        "frame": row["frame_index"],
        "time_seconds": row["time_seconds"],
        "video_id": clip.video_id,
        "shot": clip.shot,
        "recipe_hash": clip.recipe_hash,
        "source": hide_path(clip.source),
        "width": clip.width,
        "height": clip.height,
        "flow_estimator": clip.recipe.flow_estimator,
    }
    yield "json", json.dumps(facts, sort_keys=True).encode()


def _flows(row: StoredRow, gaps: Sequence[int]) -> Iterator[tuple[int, NDArray[np.float32]]]:
    """Yield optical flow in pixels, float32 [H, W, 2], by gap; none where the gap leads out of the clip."""
    for gap in gaps:
        if (encoded := row[flow_column(gap)]) is not None:
            yield gap, np.ascontiguousarray(decode_flow(encoded).transpose(1, 2, 0)).astype("<f4", copy=False)


def flo_bytes(flow: NDArray[np.float32]) -> bytes:
    """Encode optical flow [H, W, 2] as Middlebury's ``.flo``."""
    height, width, _ = flow.shape
    return struct.pack("<fii", _FLO_MAGIC, width, height) + flow.tobytes()
