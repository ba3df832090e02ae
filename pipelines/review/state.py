"""The JSON that the page receives. In its keys, ``doubts`` are warnings and ``share`` is progress in 0..1."""

from __future__ import annotations

import mimetypes
from dataclasses import asdict
from pathlib import Path
from typing import Any

from tasks.review.corrections.corrections import edited_frames
from tasks.review.session.browser import display_stride
from tasks.review.session.open_clip import Job, OpenClip
from tasks.review.session.session import ReviewSession
from tasks.visualisation.pictures import object_colour


def describe_clips(session: ReviewSession) -> dict[str, Any]:
    """List all clips. The number of warnings is null until a clip has been measured."""
    rows = []
    for index, name in enumerate(session.names):
        status = session.status(index)
        rows.append(
            {
                "name": name,
                "doubts": status and status.num_warnings,
                "corrected": bool(status and status.is_corrected),
                "saved": status is None or status.is_saved,
                "reviewed": bool(status and status.is_reviewed),
            }
        )
    return {"folder": str(session.folder), "clips": rows}


def describe_clip(opened: OpenClip) -> dict[str, Any]:
    """Return the constant properties of a clip. ``step`` is the stride at which its id maps are sent."""
    clip = opened.clip
    return {
        "name": clip.name,
        "source": clip.source,
        "height": clip.size[0],
        "width": clip.size[1],
        "step": display_stride(clip.size),
        "times": opened.times,
        "is_video": is_video(clip.source) and not clip.is_retimed,
        "has_overlay": (clip.folder / "overlay.mp4").exists(),
    }


def is_video(source: str) -> bool:
    """Return whether the footage is a local video file, which the browser may be able to play directly."""
    media_type = mimetypes.guess_type(source)[0] or ""
    return media_type.startswith("video/") and Path(source).is_file()


def describe_state(opened: OpenClip, known_revision: int) -> dict[str, Any]:
    """Return the whole state of a clip; ``changed`` lists the frames that changed since ``known_revision``."""
    clip = opened.clip
    worker = opened.worker
    is_busy = bool(worker and worker.is_busy)  # read first: if it is false, the revision below is the final one
    revision = clip.revision
    corrections = clip.corrections
    undone = clip.last_undone
    overview = opened.monitor.overview
    frames = edited_frames(corrections)
    return {
        "revision": revision,
        "changed": clip.changed_since(known_revision),
        "objects": [
            {"id": each, "name": name, "colour": object_colour(each), "spans": overview.spans.get(each, ())}
            for each, name in opened.objects()
        ],
        "measured": overview.progress,
        "doubts": [asdict(warning) for warning in overview.warnings],
        "touched": frames["touched_frames"],
        "confirmed": frames["confirmed_frames"],
        "stage": worker.stage if worker else "",
        "share": worker.progress if worker else 0,
        "download": worker.download if worker else None,
        "busy": is_busy,
        "problem": worker.error if worker else "",
        "fallback": worker.fallback if worker else "",
        "undo": bool(corrections),
        "redo": undone is not None,
        "last": corrections[-1].model_dump(exclude={"points"}) if corrections else None,
        "undone": undone.model_dump(exclude={"points"}) if undone else None,
        "saved": clip.is_saved,
        "reviewed": clip.is_reviewed,
        "saving": _describe_job(opened.save_job),
        "copying": _describe_job(opened.proxy_job),
    }


def _describe_job(job: Job | None) -> dict[str, Any] | None:
    return None if job is None else {"share": job.progress, "problem": job.error, "is_done": job.is_done}
