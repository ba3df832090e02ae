"""The nights of the benchmark ``month``: which real footage arrives in each, and which clips stay unseen."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Literal

import av

from benchmarks.scoreboard.clips import Clip

STREETS = "streets"
UNDERWATER = "underwater"
_STREET_CLIPS = ("fall", "freeway", "highway", "highwayii", "peds")
_RECORDING_FRAMES = 100
_PACKET_BYTES = 188  # of an MPEG transport stream


@dataclass(frozen=True, kw_only=True)
class Upload:
    """Some ``frames`` of the video ``source``, which arrive as the file ``name`` in the watched folder."""

    source: Path
    name: str
    frames: range = range(sys.maxsize)
    fraction: float = 1.0
    """Of the file that the camera has written so far."""


@dataclass(frozen=True, kw_only=True)
class Night:
    """What arrives before the scheduled runs of a night, and when the servers are restarted."""

    label: str
    uploads: Sequence[Upload] = ()
    restart: Literal["starting", "training"] | None = None


def plan_nights(data: Path, clips: Sequence[Clip]) -> list[Night]:
    """Return the story. ``clips`` are the scoreboard's; of ``unseen_clips``, only highway's recording arrives."""
    highway = data / "fixed_cameras/earlier/highway.mp4"
    campus = data / "tracks/pets09-s2l1/pets09-s2l1.mp4"
    road = data / "long_unlabelled/road_from_above.mp4"
    growing = {"source": data / "long_unlabelled/dual_carriageway.mp4", "name": f"{STREETS}/carriageway/current.ts"}
    sets = ("underwater", "underwater-empty")
    delivered = [source for name in sets for source in sorted(c.source for c in clips if c.set == name)[::2]]
    fish = [Upload(source=each, name=f"{UNDERWATER}/site{each.name[:4]}/{each.name}") for each in delivered]
    return [
        Night(
            label="street\ncameras",
            uploads=[
                *_card(highway, range(7)),
                *_card(campus, range(4)),
                *_card(road, range(4)),
                Upload(**growing, fraction=0.5),
            ],
        ),
        Night(label="no footage"),
        Night(
            label="underwater\ncameras;\nrestart",
            uploads=[each for number, each in enumerate(fish) if number % 3 < 2],
            restart="starting",
        ),
        Night(
            label="a card reuses\nits names; a\nrecording grows",
            uploads=[*_card(highway, range(7, 9), first_number=1), Upload(**growing)],
        ),
        Night(
            label="more of\nboth kinds",
            uploads=[*fish[2::3], *_card(highway, range(9, 11), first_number=3), *_card(campus, range(4, 6))],
        ),
        Night(label="no footage"),
    ]


def _card(source: Path, parts: range, first_number: int | None = None) -> Iterator[Upload]:
    """Yield parts of a video as the numbered recordings of a camera. A formatted card begins its numbers again."""
    for number, part in enumerate(parts, first_number or parts.start + 1):
        frames = range(part * _RECORDING_FRAMES, (part + 1) * _RECORDING_FRAMES)
        yield Upload(source=source, name=f"{STREETS}/{source.stem}/MVI_{number:04d}.mp4", frames=frames)


def unseen_clips(clips: Sequence[Clip]) -> list[Clip]:
    """Return the annotated clips of streets, and every second underwater clip."""
    fish = sorted((clip for clip in clips if clip.set == "underwater"), key=lambda clip: clip.source)
    return [*(clip for clip in clips if clip.set == "fixed-cameras" and clip.name in _STREET_CLIPS), *fish[1::2]]


def deliver(upload: Upload, footage: Path) -> int:
    """Encode an upload beside the watched folder, move it in, and return the number of frames of the whole file."""
    target = footage / upload.name
    partial = footage.with_name(target.name)
    with av.open(str(upload.source)) as source, av.open(str(partial), "w") as output:
        video = source.streams.video[0]
        stream = output.add_stream("libx264", video.average_rate, {"crf": "12", "threads": "1"})
        stream.width = video.width
        stream.height = video.height
        frames = list(islice(source.decode(video), upload.frames.start, upload.frames.stop))
        for frame in frames:
            output.mux(stream.encode(av.VideoFrame.from_ndarray(frame.to_ndarray(format="rgb24"))))
        output.mux(stream.encode())
    if upload.fraction < 1:
        data = partial.read_bytes()
        partial.write_bytes(data[: int(upload.fraction * len(data) / _PACKET_BYTES) * _PACKET_BYTES])
    target.parent.mkdir(parents=True, exist_ok=True)
    partial.replace(target)
    return len(frames)
