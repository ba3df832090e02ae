"""Watches cameras and scans recordings: one event, with a clip, for each object that moves.

::

    with Watcher(find_cameras(["rtsp://gate.local/stream"]), WatchOptions(out=Path("watch")), Settings()) as watcher:
        for event in watcher.events():
            ...

Each camera is a thread (``camera.py``) that reads a sandboxed decoder, runs ``Stream`` and turns its tracks
into events (``tracks.py``). The threads run in this process or in Ray actors (``workers.py``), and only send reports.
The ``Watcher`` alone writes files (``store.py``), so the workers need no shared disk.
"""
