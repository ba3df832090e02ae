"""What the page is told of clips, as plain values."""

from __future__ import annotations

import mimetypes
from dataclasses import asdict
from pathlib import Path
from typing import Any

from tasks.review import Desk, Job, OpenClip, view_step
from tasks.visualisation.pictures import object_colour


def describe_clips(desk: Desk) -> dict[str, Any]:
    """List the clips; what was not looked through yet has no number of doubts."""
    rows = []
    for number, name in enumerate(desk.names):
        known = desk.glance(number)
        rows.append(
            {
                "name": name,
                "doubts": known and known.num_doubts,
                "corrected": bool(known and known.is_corrected),
                "saved": known is None or known.is_saved,
            }
        )
    return {"folder": str(desk.folder), "clips": rows}


def describe_clip(shown: OpenClip) -> dict[str, Any]:
    """Describe what does not change while a clip is reviewed. step: of the pixels that are sent of its masks."""
    clip = shown.clip
    return {
        "name": clip.name,
        "source": clip.source,
        "height": clip.size[0],
        "width": clip.size[1],
        "step": view_step(clip.size),
        "times": shown.times,
        "is_video": is_video(clip.source),
        "has_overlay": (clip.folder / "overlay.mp4").exists(),
    }


def is_video(source: str) -> bool:
    """Tell whether a browser may try to play the footage itself."""
    kind = mimetypes.guess_type(source)[0] or ""
    return kind.startswith("video/") and Path(source).is_file()


def describe_state(shown: OpenClip, known: int) -> dict[str, Any]:
    """Describe a clip as it is. known: the revision that the page has; ``changed`` tells the frames since."""
    clip, overview, search = shown.clip, shown.watch.overview, shown.search
    return {
        "revision": clip.revision,
        "changed": clip.changed_since(known),
        "objects": [
            {
                "id": number,
                "name": name,
                "colour": object_colour(number),
                "spans": overview.spans.get(number, ()),
            }
            for number, name in shown.objects()
        ],
        "measured": overview.share,
        "doubts": [asdict(doubt) for doubt in overview.doubts],
        "touched": clip.touched["touched_frames"],
        "confirmed": clip.touched["confirmed_frames"],
        "stage": search.stage if search else "",
        "share": search.share if search else 0,
        "download": search.download if search else None,
        "busy": bool(search and search.is_busy),
        "problem": search.problem if search else "",
        "undo": bool(clip.corrections),
        "redo": clip.can_redo,
        "saved": clip.is_saved,
        "reviewed": clip.is_reviewed,
        "saving": _describe_job(shown.saving),
        "copying": _describe_job(shown.filming),
    }


def _describe_job(job: Job | None) -> dict[str, Any] | None:
    return None if job is None else asdict(job)
