"""A predictor whose networks are loaded once, for any number of clips and live streams."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from gwm.clip import Clip, TemporaryFolder
from gwm.entry import entry_point

if TYPE_CHECKING:
    from PIL.Image import Image

    from tasks.prediction.clips import ReadableClip
    from tasks.prediction.live import LiveSegmenter
    from tasks.prediction.spec import LoadedPredictor, PredictorSpec

logger = logging.getLogger("gwm")

_PRESETS = ("default", "quick")


@dataclass(frozen=True, kw_only=True, eq=False)
class Prediction:
    """The objects in one frame, from `Predictor.predict` or `Stream.update`.

    Attributes:
        index: The frame's position in the clip, from 0.
        mask: The foreground, ``bool [h, w]``.
        ids: The id of each pixel's object, with 0 for the background; ``uint8 [h, w]``, or ``uint16`` once the clip
            has more than 255 objects. A stream always gives ``int32``.
        boxes: By id, ``(left, top, width, height)`` in pixels of each object that is visible in this frame.
        confidence: By id, the confidence from 0 to 1 in each of these objects, where there is an estimate.
        kinds: By id, the kind of each of these objects or ``"unknown"``, and the confidence in it from 0 to 1. Empty
            unless the model has learned kinds from labels.
    """

    index: int
    mask: NDArray[np.bool_]
    ids: NDArray[np.uint8] | NDArray[np.uint16] | NDArray[np.int32]
    boxes: dict[int, tuple[int, int, int, int]]
    confidence: dict[int, float]
    kinds: dict[int, tuple[str, float]] = field(default_factory=dict)


class Stream:
    """Segments and tracks the frames of one camera as they arrive. Create it with `Predictor.stream`.

    ```python
    stream = gwm.Predictor.from_pretrained("realtime").stream(fps=25)
    for frame in camera:
        found = stream.update(frame)
        found.mask, found.ids, found.boxes
    ```

    Its memory does not grow. Ids count from 1, and start again only after 2 147 483 647 objects. Each camera needs a
    stream of its own, and one thread at a time may use it. The streams of a predictor share its network.
    """

    def __init__(self, _segmenter: LiveSegmenter) -> None:
        self._segmenter = _segmenter
        self._has_warned = False
        self._has_warned_of_scene = False

    @property
    def is_camera_moving(self) -> bool:
        """Whether the camera has left its position within the last second."""
        return self._segmenter.is_camera_moving

    def update(self, frame: ArrayLike | Image, timestamp: float | None = None) -> Prediction:
        """Return the objects in the next frame, without delay. The first frame has none.

        The first time that the background model cannot follow a moving camera, a warning goes to the logger ``gwm``.
        So does the first scene on which a trained detector has not been shown to work; the bundled model then runs.

        Args:
            frame: One RGB frame, in any form that `segment` takes, of the size of the first. It is not kept.
            timestamp: When it was taken, in seconds on any increasing clock. Pass it with every frame if frames may be
                dropped. Without it, a frame follows the last one by one frame period.

        Raises:
            InputError: If the frame or the timestamp is invalid. The stream then continues as if it had not got them.
        """
        from gwm.arguments import as_numbers

        found = self._segmenter.update(frame, as_numbers(timestamp=timestamp).get("timestamp"))
        index = self._segmenter.num_frames - 1
        if self._segmenter.is_unreliable and not self._has_warned:
            self._has_warned = True
            logger.warning(
                "the camera moves in frame %d too fast or too close to the scenery to be followed, so the masks are "
                "unreliable; for recordings of such a camera, the default pipeline is the better choice",
                index,
            )
        if self._segmenter.scene_warning and not self._has_warned_of_scene:
            self._has_warned_of_scene = True
            logger.warning("frame %d: %s", index, self._segmenter.scene_warning)
        return Prediction(index=index, **found._asdict())


class Predictor:
    """Segments and tracks moving objects with a preset or a trained model. Create it with `from_pretrained`.

    ```python
    predictor = gwm.Predictor.from_pretrained("default")
    clip = predictor.segment("holiday.mp4")
    for frame in predictor.predict(frames, fps=25):
        frame.mask, frame.ids, frame.boxes
    ```

    A predictor is pickled as its description, and loads its networks again in the process that receives it.
    """

    def __init__(self, _spec: PredictorSpec) -> None:
        self._loaded = load_networks(_spec)

    def __reduce__(self) -> tuple[Any, ...]:
        return Predictor, (self._loaded.spec,)

    def __repr__(self) -> str:
        spec = self._loaded.spec
        return f"Predictor(preset={spec.preset.name!r}, model={spec.reference!r})"

    @classmethod
    @entry_point()
    def from_pretrained(
        cls,
        name: str | Path = "default",
        *,
        quick: bool = False,
        resting: bool = False,
        subject: bool = False,
        sam2: bool = False,
        max_pixels: int | None = None,
    ) -> Predictor:
        """Load a preset or a trained model. Pretrained weights are downloaded on first use.

        ``name`` is ``"default"``, ``"quick"``, or any ``model`` of `segment`; an alias is resolved now. A folder with
        the name of a preset needs a ``Path`` or ``./``. The other arguments and the errors are those of `segment`.
        """
        from gwm import arguments as check

        flags = check.as_flags(quick=quick, resting=resting, subject=subject, sam2=sam2)
        pixels = check.as_max_pixels(max_pixels)
        if isinstance(name, str) and name in _PRESETS:
            return cls(describe(None, pixels, **(flags | {"quick": flags["quick"] or name == "quick"})))
        return cls(describe(check.as_path("name", name, f"default, quick, {check.MODEL}"), pixels, **flags))

    @entry_point()
    def segment(
        self,
        source: str | Path | ArrayLike | Image | Iterable[ArrayLike | Image],
        *,
        out: str | Path | None = None,
        formats: str | Sequence[str] = (),
        objects: int | Sequence[int] = (),
        min_size: float | None = None,
        min_seconds: float | None = None,
        fps: float | None = None,
        on_progress: Callable[[float], None] | None = None,
        only: str | Sequence[str] = (),
    ) -> Clip:
        """Segment one clip into a result folder. The arguments, the result and the errors are those of `segment`."""
        return segment_clip(
            lambda: self._loaded, source, out, formats, objects, min_size, min_seconds, fps, on_progress, only
        )

    @entry_point()
    def predict(
        self,
        frames: ArrayLike | Image | Iterable[ArrayLike | Image],
        *,
        fps: float | None = None,
        min_size: float | None = None,
        min_seconds: float | None = None,
        only: str | Sequence[str] = (),
    ) -> Iterator[Prediction]:
        """Return an iterator over the predictions for frames in memory. No result folder is written.

        The pipeline looks at a whole shot before it yields the shot's first frame, and all frames are held in memory;
        for live input use `stream`. Warnings go to the logger ``gwm``.
        The arguments are those of `segment`; an invalid one, or an invalid frame, raises InputError.
        """
        from gwm import arguments as check
        from tasks.base.options import ObjectOptions
        from tasks.footage.arrays import MemoryFootage
        from tasks.prediction.clips import memory_clip

        check.require(not check.is_path(frames), "frames", frames, "images in memory; pass a path to segment instead")
        limits = ObjectOptions(
            **check.as_numbers(min_size=min_size, min_seconds=min_seconds), only=check.as_kinds(only)
        )
        footage = MemoryFootage(frames, **check.as_numbers(fps=fps))
        return self._predict(memory_clip(footage.images(), footage.fps), self._loaded.with_limits(limits))

    @entry_point()
    def stream(self, fps: float = 25.0, *, min_size: float | None = None) -> Stream:
        """Return a new `Stream` for the live frames of one camera. A real-time model or a detector can stream.

        Args:
            fps: The camera's usual frame rate.
            min_size: Report an object once it has covered this fraction of the frame. None means 0.0002.

        Raises:
            InputError: If an argument is invalid, or the predictor needs later frames.
        """
        from gwm import arguments as check
        from tasks.base.options import ObjectOptions
        from tasks.prediction.live import LiveSegmenter

        check.require(fps is not None, "fps", fps, "the camera's frames per second")
        loaded = self._loaded.with_limits(ObjectOptions(**check.as_numbers(min_size=min_size), only=()))
        return Stream(LiveSegmenter(loaded.predictor, check.as_numbers(fps=fps)["fps"]))

    def _predict(self, clip: ReadableClip, loaded: LoadedPredictor) -> Iterator[Prediction]:
        from tasks.prediction.clips import predict_clip
        from tasks.segmentation.objects import object_boxes
        from tasks.segmentation.runs.warnings import Findings

        predictor = loaded.predictor
        findings = Findings()
        for frame, found in findings.collect(predict_clip(predictor, clip)):
            boxes = object_boxes(found.ids)
            yield Prediction(
                index=frame.index,
                mask=found.mask,
                ids=found.ids,
                boxes=boxes,
                confidence={number: found.confidence[number] for number in boxes if number in found.confidence},
                kinds={number: found.kinds[number] for number in boxes if number in found.kinds},
            )
        if warning := findings.warning(predictor.config.track_filter):
            logger.warning("%s", warning)


def segment_clip(
    load: Callable[[], LoadedPredictor],
    source: Any,
    out: Any,
    formats: Any,
    objects: Any,
    min_size: Any,
    min_seconds: Any,
    fps: Any,
    on_progress: Any,
    only: Any,
) -> Clip:
    """Check the arguments of ``gwm.segment``, the cheap ones first; only then call ``load`` and segment the clip."""
    from gwm import arguments as check
    from tasks.base.options import ObjectOptions
    from tasks.storage.location import location, prove_writable

    limits = ObjectOptions(**check.as_numbers(min_size=min_size, min_seconds=min_seconds), only=check.as_kinds(only))
    formats = check.as_formats(formats)
    chosen = check.as_object_ids(objects)
    check.require(on_progress is None or callable(on_progress), "on_progress", on_progress, "a function or None")
    folder = None if out is None else location(check.as_path("out", out, "a local folder")).local_path
    footage, frame_rate = check.as_footage(source, fps)
    uri = check.single_clip(footage) if isinstance(footage, str) else None

    from tasks.footage.frames import DecodeOptions
    from tasks.segmentation.results.formats import require_formats  # imports torch
    from tasks.segmentation.runs.clip_run import SegmentOptions
    from tasks.segmentation.runs.segment import segment

    require_formats(formats, chosen)
    temporary = None
    if folder is None:
        temporary = TemporaryFolder()
        folder = temporary.path
    prove_writable(location(folder))
    loaded = load().with_limits(limits)
    path = footage if isinstance(footage, str) else str(footage.write(folder))
    (card,) = segment(
        [path],
        loaded,
        folder,
        SegmentOptions(decode=DecodeOptions(assumed_frame_rate=frame_rate), formats=formats, chosen=chosen),
        on_progress=lambda now: on_progress(now.share or 0.0) if on_progress else None,
        splits_albums=False,
    ).clips
    if card.doubt:
        logger.warning("%s: %s", card.name, card.doubt)
    return Clip(source=path, folder=folder / card.name, _temporary=temporary, _uri=uri)


@entry_point()
def load_networks(spec: PredictorSpec) -> LoadedPredictor:
    """Load a predictor on the device that the settings select."""
    from tasks.base.settings import Settings
    from tasks.compute.allocation import select_device

    return spec.load(select_device(Settings()))


def describe(model: str | None, max_pixels: int | None = None, **flags: bool) -> PredictorSpec:
    """Return the picklable description of a predictor; ``model`` is None for the default pipeline."""
    from tasks.base.settings import Settings
    from tasks.prediction.spec import PredictorSpec
    from tasks.registry.registry import resolve_model
    from tasks.registry.versions import find_version

    if model and model.startswith("models:/"):  # the provenance records the version, because an alias can move
        model = find_version(model, Settings()).reference
    return PredictorSpec.choose(
        str(resolve_model(model, Settings())) if model else None, model, max_pixels=max_pixels, **flags
    )
