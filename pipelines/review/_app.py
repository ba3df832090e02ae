"""What the review page asks for: clips by their place in the list, masks as runs, and corrections."""

from __future__ import annotations

import mimetypes
from pathlib import Path
from typing import Annotated, Any

from fastapi import APIRouter, Body, Depends, FastAPI, Query, Request, Response
from fastapi.responses import FileResponse, JSONResponse
from fastapi.staticfiles import StaticFiles

from model.errors import GwmError
from pipelines.review._state import describe_clip, describe_clips, describe_state, is_video
from tasks.errors import InputError
from tasks.review import Desk, pack_runs
from tasks.visualisation.pages import TEMPLATES

_STATIC = Path(__file__).with_name("static")
_MOST_BYTES = 64 << 20  # of a request: a picture that somebody clicked on
_MOST_FRAMES = 100

Pixel = Annotated[int, Query(ge=0)]


class _Film(FileResponse):
    """A large file: by the chunks of Starlette, sending it takes more time than drawing the masks."""

    chunk_size = 1 << 20


def build_app(desk: Desk, prefix: str) -> FastAPI:
    """Return the server of the page; all paths begin with ``prefix``."""
    app = FastAPI(openapi_url=None, exception_handlers={GwmError: _explain, OSError: _explain})
    app.include_router(_reading(desk), prefix=prefix)
    app.include_router(_correcting(desk), prefix=prefix)
    app.mount(prefix, StaticFiles(directory=_STATIC, html=True))
    return app


async def _explain(request: Request, error: Exception) -> JSONResponse:
    return JSONResponse({"error": str(error)}, status_code=400 if isinstance(error, GwmError) else 500)


def _reading(desk: Desk) -> APIRouter:
    routes = APIRouter()

    @routes.get("/base.css")
    def style() -> FileResponse:
        return FileResponse(TEMPLATES / "style.css")

    @routes.get("/clips")
    def clips() -> dict[str, Any]:
        return describe_clips(desk)

    @routes.get("/clips/{number}")
    def clip(number: int) -> dict[str, Any]:
        return describe_clip(desk.show(number))

    @routes.get("/clips/{number}/state")
    def state(number: int, known: int = 0) -> dict[str, Any]:
        return describe_state(desk.clip(number), known)

    @routes.get("/clips/{number}/ids")
    def ids(number: int, first: int, count: Annotated[int, Query(ge=1, le=_MOST_FRAMES)] = 1) -> Response:
        shown = desk.clip(number).clip
        frames = range(first, min(first + count, shown.num_frames))
        return Response(
            b"".join(pack_runs(shown.ids(frame)) for frame in frames), media_type="application/octet-stream"
        )

    @routes.get("/clips/{number}/{film}.mp4")
    def film(number: int, film: str) -> FileResponse:
        shown = desk.clip(number)
        if film == "overlay":
            return _Film(shown.clip.folder / "overlay.mp4")
        if film == "copy":
            return _Film(desk.film(number))
        if not is_video(shown.clip.source):
            raise InputError(f"{shown.clip.source} is no video on this machine")
        return _Film(shown.clip.source, media_type=mimetypes.guess_type(shown.clip.source)[0])

    return routes


def _correcting(desk: Desk) -> APIRouter:
    routes = APIRouter(prefix="/clips/{number}")

    @routes.post("/click")
    def click(
        number: int, frame: int, x: Pixel, y: Pixel, data: Annotated[bytes, Depends(_body)], target: int | None = None
    ) -> dict[str, Any]:
        done = desk.clip(number).click(frame, (x, y), target, data)
        return {"object": done.object if done else None, "adds": getattr(done, "adds", True)}

    @routes.post("/expect")
    def expect(
        number: int, frame: int, x: Pixel, y: Pixel, data: Annotated[bytes, Depends(_body)], target: int | None = None
    ) -> bool:
        return desk.clip(number).expect_click(frame, (x, y), target, data)

    @routes.post("/prepare")
    def prepare(number: int) -> None:
        desk.clip(number).searching()

    @routes.post("/corrections")
    def correct(number: int, given: Annotated[dict[str, Any], Body()]) -> dict[str, Any]:
        done = desk.clip(number).correct(given)
        return {"object": getattr(done, "into", getattr(done, "object", None))}

    @routes.post("/undo")
    def undo(number: int) -> bool:
        return desk.clip(number).undo()

    @routes.post("/redo")
    def redo(number: int) -> bool:
        return desk.clip(number).redo()

    @routes.post("/save")
    def save(number: int) -> None:
        desk.save(number)

    @routes.post("/copy")
    def copy(number: int) -> None:
        desk.film(number)

    return routes


async def _body(request: Request) -> bytes:
    parts, length = [], 0
    async for part in request.stream():
        length += len(part)
        if length > _MOST_BYTES:
            raise InputError(f"more than {_MOST_BYTES >> 20} MB: expected a picture of one frame")
        parts.append(part)
    return b"".join(parts)
