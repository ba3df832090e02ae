"""Reads what earlier releases wrote into a result folder, or left out, as today's code expects it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

_FRAME_RATE = 24.0  # of a result without an overlay video


def upgraded_summary(record: Any) -> Any:
    """Return the content of ``.summary.json`` as a mapping. It was once a list of its two values."""
    return dict(zip(("request", "summary"), record, strict=True)) if isinstance(record, list) else record


def stored_request(key: str) -> str | None:
    """Return the part of a result's key that hashes the user's request. Up to 0.2.0, a key had no such part."""
    return key.partition("-")[0] if "-" in key else None


def label_folder(result: Path) -> Path:
    """Return the folder of a result's label maps. Before there was ``objects/``, the foreground was the one object."""
    return result / "objects" if (result / "objects").exists() else result / "masks"


def frame_times(result: Path, num_frames: int) -> list[float]:
    """Return the timestamps, in seconds from the first frame, of a result that has no ``.frames.jsonl``.

    They come from the packets of the overlay video. That is our own output and nothing is decoded, so it is safe to
    read in this process. A result without an overlay, such as a single image, gets the default frame rate.
    """
    import av  # readers of label maps do not need it

    overlay = result / "overlay.mp4"
    if not overlay.exists():
        return [frame / _FRAME_RATE for frame in range(num_frames)]
    with av.open(str(overlay), format="mp4") as container:
        stream = container.streams.video[0]
        ticks = sorted(packet.pts for packet in container.demux(stream) if packet.pts is not None)
        return [round(float((tick - ticks[0]) * stream.time_base), 6) for tick in ticks]
