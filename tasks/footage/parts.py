"""URIs of clips that are only a part of a file or a folder.

::

    /dashcam/a.mkv#stream=1                 a further video stream, by its index in the file
    /phone#frames=IMG_12.jpg,IMG_40.jpg     the images of a folder from the first to the last
"""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

_PART = re.compile(r"#(?:stream=(?P<stream>\d{1,4})|frames=(?P<first>[\w.~%-]+),(?P<last>[\w.~%-]+))$")


def whole_uri(uri: str) -> str:
    """Return the URI of the file or folder that holds a clip."""
    return uri[: part.start()] if "#" in uri and (part := _PART.search(uri)) else uri


def stream_uri(video: str, index: int) -> str:
    """Return the URI of one video stream of a file."""
    return f"{video}#stream={index}"


def stream_of(uri: str) -> int | None:
    """Return the index of the stream that a URI names; None stands for the one that players show."""
    return int(part["stream"]) if (part := _PART.search(uri)) and part["stream"] else None


def range_uri(folder: str, first_name: str, last_name: str) -> str:
    """Return the URI of consecutive images of a folder."""
    return f"{folder}#frames={quote(first_name)},{quote(last_name)}"


def range_of(uri: str) -> tuple[str, str] | None:
    """Return the names of the first and the last image that a URI names; None stands for all."""
    return (unquote(part["first"]), unquote(part["last"])) if (part := _PART.search(uri)) and part["first"] else None
