"""Write the demo's footage as H.264 videos, with ground-truth masks and optical flow.

::

    <out>/footage/<clip>.mp4             the pipeline reads only these
    <out>/truth/<clip>/masks/00000.png   0 background, 255 object; one for each frame
    <out>/truth/<clip>/flow/00000.npz    exact optical flow to the next frame: ``flow`` [2, h, w] in pixels, float16,
                                         and ``seen`` [h, w], whether the point is visible there; not of hard clips
    <out>/truth/<clip>/clip.json         the parameters; written last
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import av
import cv2
import numpy as np

from tasks.base.errors import InputError
from tasks.base.progress import OnProgress, no_progress
from tasks.synthetic.clips import CLIPS, SHOAL_CLIPS, demo_scene, shoal_scene
from tasks.synthetic.scene import Scene

_VERSION = 3  # increment when frames, masks or flow change: clips of another version are rendered again
_CRF = 18  # x264's guide calls 17-18 visually lossless; DIS sees no difference from the raw frames
_SMALLEST_SIDE = 64  # in smaller frames, silhouettes are a few pixels wide and DIS can not build its pyramid


@dataclass(frozen=True, kw_only=True)
class RenderedClip:
    """A finished clip. ``reused`` is true if an earlier call had rendered it with the same parameters."""

    name: str
    video: Path
    num_frames: int
    reused: bool


def render_footage(
    out: Path,
    *,
    num_clips: int = len(CLIPS),
    num_frames: int = 40,
    size: tuple[int, int] = (216, 384),
    seed: int = 0,
    is_hard: bool = False,
    on_progress: OnProgress = no_progress,
) -> list[RenderedClip]:
    """Render ``num_clips`` of six clips; another seed gives other textures and paths.

    Each shows one large object, or with ``is_hard`` a shoal of fish, of which the default pipeline misses many.

    Raises InputError for a number or a size (height, width) out of range.
    """
    if not 1 <= num_clips <= len(CLIPS) or num_frames < 2 or seed < 0:
        raise InputError(
            f"got {num_clips} clips of {num_frames} frames, seed {seed}; expected 1 to {len(CLIPS)} clips of at least "
            "2 frames, and a seed of at least 0"
        )
    if min(size) < _SMALLEST_SIDE or size[0] % 2 or size[1] % 2:
        raise InputError(
            f"got frames of {size[0]}x{size[1]} (height x width); expected even sides of at least {_SMALLEST_SIDE}, "
            "since H.264 stores colour at half resolution"
        )
    record = json.dumps({"version": _VERSION, "seed": seed, "num_frames": num_frames, "size": size})
    clips: list[RenderedClip] = []
    names, build = (SHOAL_CLIPS, shoal_scene) if is_hard else (CLIPS, demo_scene)
    for name in names[:num_clips]:
        before = len(clips) * num_frames

        def report(done: int, *, before: int = before, name: str = name) -> None:
            on_progress(before + done, num_clips * num_frames, name)

        video = out / "footage" / f"{name}.mp4"
        truth = out / "truth" / name
        done = truth / "clip.json"
        reused = video.is_file() and done.is_file() and done.read_text() == record
        if reused:
            report(num_frames)
        else:
            scene = build(name, seed=seed, num_frames=num_frames, size=size)
            _render(scene, video, truth, record, report)
        clips.append(RenderedClip(name=name, video=video, num_frames=num_frames, reused=reused))
    return clips


def _render(scene: Scene, video: Path, truth: Path, record: str, on_frame: Callable[[int], None]) -> None:
    """Render into a temporary folder, then publish. The ground truth is moved last and marks the clip as complete."""
    work = truth.with_name(f".{truth.name}.tmp")
    shutil.rmtree(work, ignore_errors=True)
    for folder in (work / "masks", work / "flow", video.parent):
        folder.mkdir(parents=True, exist_ok=True)
    try:
        _encode(scene, work / "clip.mp4", on_frame)
        for time in range(scene.num_frames):
            cv2.imwrite(str(work / "masks" / f"{time:05d}.png"), scene.masks(time).any(0) * np.uint8(255))
            if time + 1 < scene.num_frames and not scene.draft:
                flow, seen = scene.flow(time)
                np.savez_compressed(work / "flow" / f"{time:05d}.npz", flow=flow.astype(np.float16), seen=seen)
        (work / "clip.json").write_text(record)
        shutil.rmtree(truth, ignore_errors=True)
        (work / "clip.mp4").replace(video)
        work.rename(truth)
    finally:
        shutil.rmtree(work, ignore_errors=True)


def _encode(scene: Scene, path: Path, on_frame: Callable[[int], None]) -> None:
    with av.open(str(path), "w", options={"movflags": "+faststart"}) as container:
        stream = container.add_stream("libx264", rate=scene.frames_per_second)
        stream.height, stream.width = scene.size
        stream.pix_fmt = "yuv420p"  # supported by every player
        stream.options = {"crf": str(_CRF)}
        stream.codec_context.thread_count = 1  # the same bytes whatever the number of cores
        for time in range(scene.num_frames):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(scene.frame(time), format="rgb24")))
            on_frame(time + 1)
        container.mux(stream.encode())
