"""Watches cameras and scans recordings: one event, with a clip, for each object that moves.

::

    with Watcher(find_cameras(["rtsp://gate.local/stream"]), WatchOptions(out=Path("watch")), Settings()) as watcher:
        for event in watcher.events():
            ...

Each camera is a thread (``_camera``) that reads a sandboxed decoder, runs ``model.video.Stream`` and turns its tracks
into events (``_tracks``). The threads run in this process or in Ray actors (``_workers``), and only send reports. The
``Watcher`` alone writes files (``_store``), so the workers need no shared disk.
"""

from tasks.watch._options import WatchOptions
from tasks.watch._records import Crossing, Event, Status
from tasks.watch._regions import Regions, validated
from tasks.watch._sources import Camera, find_cameras
from tasks.watch._store import EventStore
from tasks.watch._watcher import Watcher

__all__ = [
    "Camera",
    "Crossing",
    "Event",
    "EventStore",
    "Regions",
    "Status",
    "WatchOptions",
    "Watcher",
    "find_cameras",
    "validated",
]
