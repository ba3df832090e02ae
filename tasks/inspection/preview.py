"""A self-contained HTML preview of a dataset: sample frames of each clip with their flow, annotations and masks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

import cv2
import numpy as np
from numpy.typing import NDArray

from model.masks.shapes import Image
from tasks.base.errors import DatasetError
from tasks.base.local_paths import without_folder
from tasks.base.progress import OnProgress, no_progress, visit
from tasks.base.text import clock_time
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.masks import read_objects, with_masks
from tasks.dataset.recipe import flow_frames
from tasks.dataset.rows import read_rows, time_range
from tasks.dataset.schema import flow_column
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip
from tasks.storage.location import Location
from tasks.visualisation.pages import data_uri, render
from tasks.visualisation.pictures import contact_sheet, flow_picture, flow_wheel, jpeg_bytes, objects_overlay, overlay

Item = TypeVar("Item")

NUM_FRAMES = 6
TILE_HEIGHT = 112  # pixels: six tiles of 16:9 are as wide as the page
_LEGEND_SIDE = 96
_SCALE_PERCENTILE = 99.0  # flow magnitude drawn at full saturation; the maximum would let outliers wash out the rest


@dataclass(frozen=True, kw_only=True)
class ClipPreview:
    """One clip on the page.

    Attributes:
        seconds: Time from the first frame shown to the last.
        place: Where in its video the clip begins and ends.
        scale_px: Flow magnitude that is drawn at full saturation.
        picture: Data URI of a contact sheet with rows of frames, flow over ``gap``, annotations and predicted masks.
        problem: Why there is no picture.
    """

    clip: StoredClip
    seconds: float = 0.0
    place: str = ""
    gap: int | None = None
    scale_px: float = 0.0
    picture: str | None = None
    problem: str | None = None


def write_preview(
    snapshot: DatasetSnapshot, out: Location, *, max_clips: int, on_progress: OnProgress = no_progress
) -> Location:
    """Write the page to ``out`` if that ends in ``.html``, else into the folder ``out``; return its location.

    A clip that can not be read is shown with the reason. Raises StorageError when the page can not be written.
    """
    page = out if out.name.lower().endswith(".html") else out / "index.html"
    clips = spread(snapshot.clips, max_clips)
    html = render(
        "preview.html",
        title=f"{without_folder(snapshot.uri)} version {snapshot.version}",
        snapshot=snapshot,
        clips=list(visit(partial(_preview, with_masks(snapshot)), clips, on_progress, lambda clip: clip.clip)),
        num_videos=len(snapshot.videos),
        num_frames_shown=NUM_FRAMES,
        wheel=data_uri(jpeg_bytes(flow_wheel(_LEGEND_SIDE), quality=90)),
    )
    page.write_bytes(html.encode())
    return page


def spread(items: Sequence[Item], count: int) -> list[Item]:
    """Choose at most ``count`` items, evenly spread."""
    count = min(count, len(items))
    return [items[position * len(items) // count] for position in range(count)]


def spread_frames(num_frames: int, gap: int, count: int = NUM_FRAMES, stride: int = 1) -> list[int]:
    """Choose at most ``count`` frames, evenly spread over those with flow over ``gap``, or over all if none has."""
    frames = flow_frames(num_frames, gap, stride) or range(num_frames)
    return [frames[round(place)] for place in np.linspace(0, len(frames) - 1, min(count, len(frames)))]


def _preview(snapshot: DatasetSnapshot, clip: StoredClip) -> ClipPreview:
    gap = next(iter(clip.recipe.gaps), 0)  # the shortest
    columns = (flow_column(gap),) if gap else ()
    chosen = spread_frames(clip.num_frames, gap, stride=clip.recipe.flow_stride)
    try:
        rows = list(read_rows(snapshot.frames, clip, ("jpeg", "annotation", "time_seconds", *columns), frames=chosen))
        place = " to ".join(map(clock_time, time_range(snapshot.frames, clip)))
        found = list(read_objects(snapshot, clip, frames=chosen))
        pictures = [_decoded(row["jpeg"], cv2.IMREAD_COLOR_RGB) for row in rows]
        masks = [row["annotation"] and _decoded(row["annotation"], cv2.IMREAD_GRAYSCALE) for row in rows]
        flows = [[row[column] and decode_flow(row[column]) for row in rows] for column in columns]
    except DatasetError as error:
        return ClipPreview(clip=clip, problem=str(error))
    lengths = [np.hypot(*flow).ravel() for of_gap in flows for flow in of_gap if flow is not None]
    scale = float(np.percentile(np.concatenate(lengths), _SCALE_PERCENTILE)) if lengths else 0.0
    sheet = [pictures, *([_flow_tile(*pair, scale) for pair in zip(pictures, it, strict=True)] for it in flows)]
    if any(mask is not None for mask in masks):
        sheet.append([_mask_tile(*pair) for pair in zip(pictures, masks, strict=True)])
    if found:
        sheet.append([objects_overlay(*pair, numbered=True) for pair in zip(pictures, found, strict=True)])
    return ClipPreview(
        clip=clip,
        seconds=rows[-1]["time_seconds"] - rows[0]["time_seconds"],
        place=place,
        gap=gap or None,
        scale_px=scale,
        picture=data_uri(jpeg_bytes(contact_sheet(sheet, height=TILE_HEIGHT))),
    )


def _flow_tile(picture: Image, flow: NDArray[np.float32] | None, scale: float) -> Image:
    return np.full_like(picture, 128) if flow is None else flow_picture(flow, max_px=scale)


def _mask_tile(picture: Image, mask: NDArray[np.uint8] | None) -> Image:
    """Draw the mask over its frame; a frame without a mask is dark, so that it is not taken for an empty mask."""
    return picture // 3 if mask is None or mask.shape != picture.shape[:2] else overlay(picture, mask)


def _decoded(data: bytes, flags: int) -> NDArray[np.uint8]:
    picture: NDArray[np.uint8] | None = cv2.imdecode(np.frombuffer(data, np.uint8), flags)
    if picture is None:
        raise DatasetError("a stored image is damaged; gwm verify finds it, and ingest rebuilds it")
    return picture
