"""The server of the review page: clips by index, run-length encoded masks, videos and corrections.

It listens on loopback, and its address contains a new secret token on each start. In the keys of its JSON, ``doubts``
are warnings and ``share`` is progress in 0..1.
"""

from __future__ import annotations

import mimetypes
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any

from fastapi import APIRouter, Body, Depends, FastAPI, Query, Request, Response
from fastapi.responses import FileResponse
from fastapi.staticfiles import StaticFiles

from model.errors import GwmError
from model.memory import use_single_arena
from pipelines.loopback import error_response, serve
from tasks.base.errors import FootageError, InputError
from tasks.review.corrections import edited_frames
from tasks.review.session.open_clip import Job, OpenClip, display_stride, encode_runs
from tasks.review.session.session import ReviewSession
from tasks.visualisation.pages import TEMPLATES
from tasks.visualisation.pictures import object_colour

_STATIC = Path(__file__).with_name("static")
_MAX_BODY_BYTES = 64 << 20  # the largest request body is the image of a clicked frame
_MAX_FRAMES_PER_REQUEST = 100

Coordinate = Annotated[int, Query(ge=0)]


@dataclass(frozen=True)
class ReviewPage:
    """The address of a running review page, and its session."""

    address: str
    session: ReviewSession


@contextmanager
def review_page(folder: Path, first: Sequence[str] = (), *, port: int = 0) -> Iterator[ReviewPage]:
    """Serve the review page during the block; on exit, wait for saves in progress.

    Args:
        folder: The output folder of ``gwm segment``.
        first: Names of clips to list before the others.
        port: 0 picks a free port.

    Raises:
        InputError: If the folder has no results.
        ServiceError: If the port is in use.
    """
    use_single_arena()
    with (
        ReviewSession(folder, first) as session,
        serve(partial(_build_app, session), port=port, command="gwm review") as address,
    ):
        yield ReviewPage(address, session)


class _VideoResponse(FileResponse):
    """With Starlette's small default chunks, sending a video takes more time than drawing the masks."""

    chunk_size = 1 << 20


async def _read_body(request: Request) -> bytes:
    chunks = []
    length = 0
    async for chunk in request.stream():
        length += len(chunk)
        if length > _MAX_BODY_BYTES:
            raise InputError(f"the request is larger than {_MAX_BODY_BYTES >> 20} MB: expected the image of one frame")
        chunks.append(chunk)
    return b"".join(chunks)


FrameImage = Annotated[bytes, Depends(_read_body)]


async def _footage_error_response(request: Request, error: FootageError) -> Response:
    return await error_response(request, InputError(error.detail))


def _build_app(session: ReviewSession, prefix: str) -> FastAPI:
    """Return the application, with all paths under ``prefix``."""
    app = FastAPI(
        openapi_url=None,
        exception_handlers={GwmError: error_response, OSError: error_response, FootageError: _footage_error_response},
    )
    app.include_router(_read_routes(session), prefix=prefix)
    app.include_router(_edit_routes(session), prefix=prefix)
    app.mount(prefix, StaticFiles(directory=_STATIC, html=True))
    return app


def _read_routes(session: ReviewSession) -> APIRouter:
    routes = APIRouter()

    @routes.get("/base.css")
    def style() -> FileResponse:
        return FileResponse(TEMPLATES / "style.css")

    @routes.get("/clips")
    def clips() -> dict[str, Any]:
        return _describe_clips(session)

    @routes.get("/clips/{index}")
    def clip(index: int) -> dict[str, Any]:
        return _describe_clip(session.show(index))

    @routes.get("/clips/{index}/state")
    def state(index: int, known: int = 0) -> dict[str, Any]:
        return _describe_state(session.clip(index), known)

    @routes.get("/clips/{index}/ids")
    def ids(index: int, first: int, count: Annotated[int, Query(ge=1, le=_MAX_FRAMES_PER_REQUEST)] = 1) -> Response:
        clip = session.clip(index).clip
        frames = range(first, min(first + count, clip.num_frames))
        content = b"".join(encode_runs(clip.ids(frame)) for frame in frames)
        return Response(content, media_type="application/octet-stream")

    @routes.get("/clips/{index}/{kind}.mp4")
    def video(index: int, kind: str) -> FileResponse:
        clip = session.clip(index).clip
        if kind == "overlay":
            return _VideoResponse(clip.folder / "overlay.mp4")
        if kind == "copy":
            return _VideoResponse(session.proxy_video(index))
        if not _is_video(clip.source):
            raise InputError(f"{clip.source} is not a video file on this machine")
        return _VideoResponse(clip.source, media_type=mimetypes.guess_type(clip.source)[0])

    return routes


def _edit_routes(session: ReviewSession) -> APIRouter:
    routes = APIRouter(prefix="/clips/{index}")

    @routes.post("/click")
    def click(
        index: int,
        frame: int,
        x: Coordinate,
        y: Coordinate,
        image: FrameImage,
        target: int | None = None,
        on_mask: bool | None = None,
    ) -> dict[str, Any]:
        edit = session.clip(index).click(frame, (x, y), target, image, on_mask=on_mask)
        return {"object": edit.object if edit else None, "adds": getattr(edit, "adds", True)}

    @routes.post("/expect")
    def prefetch_click(
        index: int, frame: int, x: Coordinate, y: Coordinate, image: FrameImage, target: int | None = None
    ) -> bool:
        return session.clip(index).prefetch_click(frame, (x, y), target, image)

    @routes.post("/prepare")
    def prepare(index: int) -> None:
        session.clip(index).start_worker()

    @routes.post("/corrections")
    def correct(index: int, fields: Annotated[dict[str, Any], Body()]) -> dict[str, Any]:
        correction = session.clip(index).correct(fields)
        return {"object": getattr(correction, "into", getattr(correction, "object", None))}

    @routes.post("/undo")
    def undo(index: int) -> bool:
        return session.clip(index).undo()

    @routes.post("/redo")
    def redo(index: int) -> bool:
        return session.clip(index).redo()

    @routes.post("/save")
    def save(index: int) -> None:
        session.save(index)

    @routes.post("/reviewed")
    def mark_reviewed(index: int, is_reviewed: Annotated[bool, Body(embed=True)]) -> None:
        session.clip(index).clip.mark_reviewed(is_reviewed=is_reviewed)

    @routes.post("/copy")
    def make_proxy_video(index: int) -> None:
        session.proxy_video(index)

    return routes


def _describe_clips(session: ReviewSession) -> dict[str, Any]:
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


def _describe_clip(opened: OpenClip) -> dict[str, Any]:
    """Return the constant properties of a clip. ``step`` is the stride at which its id maps are sent."""
    clip = opened.clip
    return {
        "name": clip.name,
        "source": clip.source,
        "height": clip.size[0],
        "width": clip.size[1],
        "step": display_stride(clip.size),
        "times": opened.times,
        "is_video": _is_video(clip.source) and not clip.is_retimed,
        "has_overlay": (clip.folder / "overlay.mp4").exists(),
    }


def _is_video(source: str) -> bool:
    """Return whether the footage is a local video file, which the browser may be able to play directly."""
    media_type = mimetypes.guess_type(source)[0] or ""
    return media_type.startswith("video/") and Path(source).is_file()


def _describe_state(opened: OpenClip, known_revision: int) -> dict[str, Any]:
    """Return the whole state of a clip; ``changed`` lists the frames that changed since ``known_revision``."""
    clip = opened.clip
    worker = opened.worker
    is_busy = bool(worker and worker.is_busy)  # read first: if it is false, the revision below is the final one
    revision = clip.revision
    corrections = clip.corrections
    undone = clip.last_undone
    overview = opened.monitor.overview
    frames = edited_frames(corrections)
    kinds = {number: kind for number, (kind, _) in clip.kinds(corrections).items()}
    return {
        "revision": revision,
        "changed": clip.changed_since(known_revision),
        "objects": [
            {"id": each, "name": name, "colour": object_colour(each), "spans": overview.spans.get(each, ())}
            | ({"kind": kinds[each]} if each in kinds else {})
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
