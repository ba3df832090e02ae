"""Makes a clip of each video stream of a file, such as those of a dashcam's front and rear camera."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from tasks.base.errors import FootageError, Rejection
from tasks.base.limits import DecodeLimits
from tasks.footage.discovery import Discovery
from tasks.footage.frames import further_streams
from tasks.footage.parts import stream_uri
from tasks.footage.search import FootageItem

_THREADS = 8  # hides the latency of remote storage


def stream_item(video: FootageItem, index: int) -> FootageItem:
    """Return the clip of a further stream. The stream that players show keeps the name and the URI of the file."""
    return replace(video, uri=stream_uri(video.uri, index), clip=f"{video.clip}_stream{index}")


def split_streams(found: Discovery, limits: DecodeLimits) -> Discovery:
    """Return a discovery in which the further streams of each video follow it."""

    def clips_of(item: FootageItem) -> list[FootageItem] | Rejection:
        try:
            return [item, *(stream_item(item, index) for index in further_streams(item, limits))]
        except FootageError as error:
            return Rejection(source=item.uri, reason=error.reason, detail=error.detail)

    with ThreadPoolExecutor(_THREADS) as threads:
        outcomes = list(threads.map(clips_of, found.items))
    items = {item.uri: item for each in outcomes if isinstance(each, list) for item in each}
    unread = (each for each in outcomes if isinstance(each, Rejection))
    return replace(found, items=tuple(items.values()), rejections=(*found.rejections, *unread))
