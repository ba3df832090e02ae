"""Label-free video object segmentation from Python.

```python
import gwm

clip = gwm.segment("holiday.mp4")  # or an array [t, h, w, 3], or a list of arrays or PIL images
clip.masks[10]                     # the foreground of frame 10, bool [h, w]
clip.objects[0].masks[10]          # the first object alone
clip.save("holiday_masks")         # overlay video, PNG masks and an HTML page
```

``gwm.Predictor`` loads the networks once for many clips, and also returns masks as arrays without writing files,
for a whole clip or live, frame by frame.
Neither needs training, prompts or labels. Errors caused by arguments or data derive from ``gwm.GwmError`` and can
be pickled.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Generator, Iterable, Sequence
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from gwm.clip import Clip, ClipObject
from gwm.entry import entry_point, require_own_packages
from gwm.masks import Masks
from gwm.predictor import Prediction, Predictor, Stream, describe, load_networks, segment_clip

if TYPE_CHECKING:
    from numpy.typing import ArrayLike
    from PIL.Image import Image

    from tasks.base.errors import DatasetError, FootageError, GwmError, InputError
    from tasks.dataset.frames import FrameDataset
    from tasks.prediction.spec import LoadedPredictor
    from tasks.watch.records import Crossing, Event
    from tasks.watch.watcher import Watcher

__all__ = [
    "Clip",
    "ClipObject",
    "Crossing",
    "DatasetError",
    "Event",
    "FootageError",
    "GwmError",
    "InputError",
    "Masks",
    "Prediction",
    "Predictor",
    "Stream",
    "load_dataset",
    "segment",
    "watch",
]


def __getattr__(name: str) -> Any:
    """Import the classes of ``tasks`` on first use, so that ``import gwm`` works even if that is shadowed."""
    if name not in __all__:
        raise AttributeError(f"module 'gwm' has no attribute {name!r}")
    require_own_packages()
    return getattr(import_module("tasks.base.errors" if name.endswith("Error") else "tasks.watch.records"), name)


@entry_point()
def segment(
    source: str | Path | ArrayLike | Image | Iterable[ArrayLike | Image],
    *,
    out: str | Path | None = None,
    model: str | Path | None = None,
    quick: bool = False,
    resting: bool = False,
    subject: bool = False,
    sam2: bool = False,
    formats: str | Sequence[str] = (),
    objects: int | Sequence[int] = (),
    min_size: float | None = None,
    min_seconds: float | None = None,
    fps: float | None = None,
    on_progress: Callable[[float], None] | None = None,
    max_pixels: int | None = None,
    only: str | Sequence[str] = (),
) -> Clip:
    """Segment and track the moving objects of one clip, with the same result as the command ``gwm segment``.

    A single image has no motion, so it gets the mask of its main object. A folder of images is always one clip,
    whereas the command gives unrelated photos one result each. All arguments are validated before the work starts; the
    frames of an iterator are validated as they are read. Warnings go to the logger ``gwm``.

    Frames in memory must be RGB (reverse OpenCV's BGR with ``frame[..., ::-1]``) and all of one size. Their values are
    integers from 0 to 255, or floats from 0 to 1, which are rounded to 8 bits. A frame has the shape ``[h, w, 3]``,
    ``[3, h, w]``, ``[h, w]`` (grey) or ``[h, w, 4]`` (RGBA). The frames are copied to a losslessly compressed file next
    to the result, so they need disk space, but an iterator never has to fit in memory.

    Args:
        source: The path or URI of a video, an image or a folder of frames; a NumPy array or torch tensor
            ``[t, h, w, 3]`` or ``[t, 3, h, w]``; one image as an array, tensor or PIL image; or a sequence or
            iterator of such images.
        out: Local folder in which the clip gets a subfolder. A finished result with the same footage and options is
            reused. None uses a temporary folder, which is removed once the clip and its masks are no longer referenced.
        model: ``"realtime"``, the bundled real-time model, or a trained model: ``models:/NAME@alias``,
            ``models:/NAME/3``, ``runs:/ID`` or a folder. None uses the default pipeline.
        quick: Use the faster preset, which gives coarser masks.
        resting: Also segment stationary objects, such as people and animals that do not move.
        subject: Segment only the main subject of each shot, as one object.
        sam2: Let SAM 2 track the objects: more accurate and slower, but not label-free.
        formats: One or more formats to write in addition to the PNG masks: ``coco`` or ``ytvis`` (JSON), ``yolo``,
            ``mot`` (MOTChallenge text), ``csv`` (a row per object and frame), ``cutout`` (video with alpha),
            ``green`` (green-screen video) or ``rgba`` (PNG frames with alpha).
        objects: Ids of the objects to show in ``cutout``, ``green`` and ``rgba``. By default these show all objects.
        min_size: Drop objects that cover less than this fraction of the frame. None means 0.0002.
        min_seconds: Drop objects that are visible for less than this many seconds. None means 0.25.
        fps: The true frame rate. It replaces the times in a file; for frames in memory, None means 24.
        on_progress: Called repeatedly with the fraction of the work that is done, from 0 to 1.
        max_pixels: Analyse a static camera at about this many pixels per frame, such as ``640 * 360``. More pixels
            find smaller objects, and take longer. None lets the pipeline or the model decide.
        only: Keep only these kinds of objects. It needs a model that has learned kinds from labels.

    Raises:
        InputError: If an argument is invalid, or the path holds no clip or more than one.
        GwmError: If ``out`` is not writable, or the model or the pretrained weights cannot be loaded.
        FootageError: If the footage cannot be decoded or exceeds a limit; its ``reason`` attribute says why.
        ImportError: If a module of yours named ``model``, ``tasks`` or ``pipelines`` shadows a package of gwm.
    """
    from gwm import arguments as check

    flags = check.as_flags(quick=quick, resting=resting, subject=subject, sam2=sam2)
    is_default = model is None or (isinstance(model, str) and not model)
    reference = None if is_default else check.as_path("model", model, check.MODEL)
    pixels = check.as_max_pixels(max_pixels)

    def load() -> LoadedPredictor:
        return load_networks(describe(reference, pixels, **flags))

    return segment_clip(load, source, out, formats, objects, min_size, min_seconds, fps, on_progress, only)


@entry_point()
def load_dataset(uri: str | Path, version: int | None = None, masks: str | None = None) -> FrameDataset:
    """Open a dataset written by ``gwm ingest`` as a sequence of frames, which also works with torch's ``DataLoader``.

    ```python
    for frame in gwm.load_dataset("./dataset"):
        frame["image"], frame["flow"][1], frame["mask"]
    ```

    The sequence can be pickled. Each frame is a dictionary:

    - ``clip`` and ``frame`` are the name of the clip and the index of the frame in it.
    - ``image`` is RGB, ``uint8 [3, h, w]``, and ``size`` is its height and width.
    - ``flow`` maps each frame gap to the optical flow in pixels, ``float32 [2, h, w]``. It is NaN where the gap leads
      beyond the clip.
    - ``mask`` is the annotation that came with the footage; ``has_mask`` says whether there is one.
    - ``objects`` holds the object ids predicted by ``gwm segment-dataset``, with 0 for the background;
      ``has_objects`` says whether the frame has been segmented. It is ``uint8``, or ``int32`` with ids above 255.

    A ``DataLoader`` pads frames of different sizes at the bottom and right to the largest in the batch (optical flow
    with NaN, everything else with 0); ``size`` keeps the size before padding.

    Args:
        uri: Folder or URI of the dataset.
        version: The version to open; None opens the latest.
        masks: The method whose predictions fill ``objects``, as ``gwm show`` lists it, such as ``models:/birds``. None
            takes the most recent predictions of each clip.

    Raises:
        InputError: If an argument has the wrong type.
        DatasetError: If the dataset or the version does not exist, or the dataset has no masks from that method.
    """
    from gwm import arguments as check

    place = check.as_path("uri", uri, "the folder or URI of a dataset")
    check.require(version is None or check.is_integer(version), "version", version, "an integer or None")
    check.require(isinstance(masks, str | None), "masks", masks, "the name of a method, as gwm show lists it, or None")
    from tasks.dataset.catalog import open_dataset
    from tasks.dataset.frames import FrameDataset, FrameReader
    from tasks.dataset.masks import with_masks

    return FrameDataset(FrameReader(with_masks(open_dataset(place, None if version is None else int(version)), masks)))


@entry_point()
def watch(
    source: str | Path | Sequence[str | Path],
    *,
    out: str | Path | None = None,
    model: str | Path | None = None,
    starts: bool = False,
    keep: str | None = None,
    record: bool = False,
    record_minutes: float | None = None,
    certificate: str | Path | None = None,
    only: str | Sequence[str] = (),
) -> Generator[Event, None, None]:
    """Watch fixed cameras or scan their recordings, and yield each event of ``gwm watch`` when it has ended.

    ```python
    for event in gwm.watch("rtsp://gate.local/stream", out="watch"):
        print(event.start, event.crossings, event.clip)
    ```

    The cameras run in the background from the first ``next`` on, so a slow loop loses no event. The iterator ends with
    the recordings. Live cameras are reconnected until it is closed. Warnings go to the logger ``gwm``.

    Args:
        source: One or more of: a camera's URL, a YAML file of cameras with their zones and lines, a device such as
            ``/dev/video0``, ``-`` for stdin, a video, a folder of videos, or a glob.
        out: Local folder for ``events.jsonl``, thumbnails and clips. With None nothing is stored.
        model: A trained detector or a real-time model; None is the bundled one, which also takes over in scenes on
            which a detector has not been shown to work. ``models:/gwm@champion`` follows the version of ``gwm`` that
            is best on streams, through promotions and rollbacks.
        starts: Also yield each event as soon as its object is confirmed, with an ``end`` of None.
        keep: Disk space for clips; the oldest are deleted first, and events never. With None, the clips of live
            cameras get 10 GB, and those of recordings all stay.
        record: Save training samples to ``GWM_FOOTAGE``.
        record_minutes: Minutes of such samples per camera and day; None means 10.
        certificate: A PEM file with the TLS certificate of the camera at a URL, or of its authority. With None, one of
            the system's authorities must have issued it.
        only: Yield only the events of these kinds of objects. It needs a model that has learned kinds from labels.

    Raises:
        InputError: If an argument or the YAML file is invalid, or a path holds no video.
        FootageError: While iterating, if every camera refuses its password or has an untrusted certificate, or no
            recording can be decoded.
        GwmError: While iterating, if ``out`` is not writable or in use, or the model cannot be loaded.
    """
    from gwm import arguments as check
    from tasks.base.settings import Settings
    from tasks.watch.options import WatchOptions
    from tasks.watch.sources import find_cameras
    from tasks.watch.watcher import Watcher

    expected = "a URL, a path, or a list of them"
    sources = source if isinstance(source, list | tuple) else [source]
    check.require(bool(sources), "source", source, expected)
    check.require(isinstance(keep, str | None), "keep", keep, 'a size such as "10GB"')
    flags = check.as_flags(starts=starts, record=record)
    settings = Settings()
    options = WatchOptions.parse(
        settings,
        out=None if out is None else check.as_path("out", out, "a local folder"),
        model=None if model is None else check.as_path("model", model, check.MODEL),
        keep=keep,
        record=flags["record"],
        only=check.as_kinds(only),
        **check.as_numbers(record_minutes=record_minutes),
    )
    cameras = find_cameras(
        [check.as_path("source", each, expected) for each in sources],
        out=options.out,
        certificate=None if certificate is None else check.as_path("certificate", certificate, "a PEM file"),
    )
    logger = logging.getLogger("gwm")
    announce = logger.info if logger.isEnabledFor(logging.INFO) else None
    return _events(Watcher(cameras, options, settings, logger, announce), starts=flags["starts"])


def _events(watcher: Watcher, *, starts: bool) -> Generator[Event, None, None]:
    with entry_point(), watcher:
        yield from (event for event in watcher.events() if starts or event.end is not None)
