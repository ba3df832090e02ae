"""The HTTP routes of the watch page. Times are shown in the watcher's time zone, wherever the browser is."""

from __future__ import annotations

import csv
import io
import math
import re
import time
from contextlib import AbstractContextManager
from dataclasses import asdict
from datetime import date, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Annotated, Any

from fastapi import APIRouter, Body, FastAPI, HTTPException, Query, Response
from fastapi.responses import FileResponse
from fastapi.staticfiles import StaticFiles

from pipelines.loopback import error_response, serve
from tasks.base.errors import GwmError, InputError
from tasks.visualisation.pages import TEMPLATES
from tasks.watch.regions import Regions, validated
from tasks.watch.store import EventStore
from tasks.watch.watcher import Watcher

_STATIC = Path(__file__).with_name("static")
_MEDIA = re.compile(r"\d{4}-\d\d-\d\d/[\w-]+\.(jpg|mp4)")
_HOUR = 3600


def watch_page(watcher: Watcher, *, port: int = 0) -> AbstractContextManager[str]:
    """Serve the page of a watcher that has an output folder during the block, and yield its address."""
    return serve(partial(_build_app, watcher), port=port, command="gwm watch")


def _build_app(watcher: Watcher, prefix: str) -> FastAPI:
    assert watcher.store is not None
    app = FastAPI(openapi_url=None, exception_handlers={GwmError: error_response, OSError: error_response})
    app.include_router(_camera_routes(watcher, watcher.store), prefix=prefix)
    app.include_router(_event_routes(watcher.store), prefix=prefix)
    app.mount(prefix, StaticFiles(directory=_STATIC, html=True))
    return app


def _camera_routes(watcher: Watcher, store: EventStore) -> APIRouter:
    routes = APIRouter()

    @routes.get("/base.css")
    def style() -> FileResponse:
        return FileResponse(TEMPLATES / "style.css")

    @routes.get("/state")
    def state() -> dict[str, Any]:
        cameras = [
            asdict(status)
            | {
                "has_picture": watcher.picture(name) is not None,
                "drawn": watcher.drawn.get(name, Regions()).model_dump(),
                "configured": watcher.configured_regions(name).model_dump(),
            }
            for name, status in list(watcher.statuses.items())
        ]
        return {"cameras": cameras, "revision": store.revision}

    @routes.get("/picture")
    def picture(camera: str) -> Response:
        if (content := watcher.picture(camera)) is None:
            raise HTTPException(404)
        return Response(content, media_type="image/jpeg")

    @routes.post("/regions")
    def draw(camera: str, regions: Annotated[dict[str, Any], Body()]) -> None:
        if camera not in watcher.statuses:
            raise InputError(f"there is no camera {camera!r}")
        watcher.draw(camera, validated(Regions, regions, "the drawing"))

    return routes


def _event_routes(store: EventStore) -> APIRouter:
    routes = APIRouter()

    @routes.get("/day")
    def one_day(
        day: date | None = None,
        camera: str | None = None,
        kind: str = "event",
        name: str = "",
        hour: Annotated[int | None, Query(ge=0, le=25)] = None,
        limit: Annotated[int, Query(ge=1, le=5000)] = 60,
    ) -> dict[str, Any]:
        day = day or date.fromtimestamp(store.latest_hour(math.inf) or time.time())
        start, end = _span(day)
        first, last = (start, end) if hour is None else (start + hour * _HOUR, start + (hour + 1) * _HOUR)
        earlier = store.latest_hour(start)
        return {
            "day": day,
            "earlier_day": earlier and date.fromtimestamp(earlier),
            "hours": [datetime.fromtimestamp(at).astimezone() for at in range(start, end, _HOUR)],
            "counts": [each._asdict() for each in store.counts(start, end) if camera in (None, each.camera)],
            "gaps": [each for each in store.gaps(start, end) if camera in (None, each["camera"])],
            "events": store.find_events(camera=camera, kind=kind, name=name, start=first, end=last, limit=limit),
        }

    @routes.get("/counts.csv")
    def counts() -> Response:
        text = io.StringIO()
        rows = ([_as_text(cell) for cell in row] for row in store.counts(-math.inf, math.inf))
        csv.writer(text).writerows([("hour", "camera", "kind", "name", "count"), *rows])
        headers = {"content-disposition": 'attachment; filename="counts.csv"'}
        return Response(text.getvalue().encode("utf-8-sig", "replace"), media_type="text/csv", headers=headers)

    @routes.get("/clips/{path:path}")
    def media(path: str) -> FileResponse:
        if not _MEDIA.fullmatch(path) or not (file := store.folder / "clips" / path).is_file():
            raise HTTPException(404)
        return FileResponse(file)

    return routes


def _span(day: date) -> tuple[int, int]:
    """Return the Unix times at which a local day starts and ends."""
    if not 1971 <= day.year < 9999:
        raise InputError(f"day={day}: expected a year from 1971 on")
    midnight = datetime.combine(day, datetime.min.time())
    return round(midnight.timestamp()), round((midnight + timedelta(days=1)).timestamp())


def _as_text(cell: object) -> object:
    """Keep a spreadsheet from running a name as a formula."""
    return f"'{cell}" if isinstance(cell, str) and cell.lstrip().startswith(("=", "+", "-", "@")) else cell
