"""A predictor whose networks are loaded once, for any number of clips."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from numpy.typing import ArrayLike

from gwm.clip import Clip
from gwm.entry import entry_point
from gwm.stream import Prediction, Stream

if TYPE_CHECKING:
    from PIL.Image import Image

    from gwm.request import ClipRequest
    from tasks.prediction.clips import ReadableClip
    from tasks.prediction.spec import LoadedPredictor, PredictorSpec

logger = logging.getLogger("gwm")

_PRESETS = ("default", "quick")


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
        with entry_point():
            from tasks.base.settings import Settings
            from tasks.compute.devices import select_device

            self._loaded = _spec.load(select_device(Settings()))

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
        sam2: bool = False,
        max_pixels: int | None = None,
    ) -> Predictor:
        """Load a preset or a trained model. Pretrained weights are downloaded on first use.

        Args:
            name: ``"default"``, ``"quick"``, the bundled model ``"realtime"``, or a trained model:
                ``models:/NAME@alias``, ``models:/NAME/3``, ``runs:/ID`` or a folder. An alias is resolved now. A folder
                with the name of a preset needs a ``Path`` or ``./``.
            quick: Use the faster preset, also with a model of the training preset ``things``.
            resting: Also segment stationary objects, such as people and animals that do not move.
            sam2: Let SAM 2 track the objects: more accurate and slower, but not label-free.
            max_pixels: As in `segment`.

        Raises:
            InputError: If an argument is invalid, or a flag does not apply to the model.
            GwmError: If the model or the pretrained weights cannot be loaded.
        """
        from gwm import arguments as check

        flags = check.as_flags(quick=quick, resting=resting, sam2=sam2)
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
    ) -> Clip:
        """Segment one clip into a result folder. The arguments, the result and the errors are those of `segment`."""
        from gwm.request import clip_request

        return self._segment(clip_request(source, out, formats, objects, min_size, min_seconds, fps, on_progress))

    @entry_point()
    def predict(
        self,
        frames: ArrayLike | Image | Iterable[ArrayLike | Image],
        *,
        fps: float | None = None,
        min_size: float | None = None,
        min_seconds: float | None = None,
    ) -> Iterator[Prediction]:
        """Return an iterator over the predictions for frames in memory. No result folder is written.

        The pipeline looks at a whole shot before it yields the shot's first frame, and all frames are held in memory;
        for live input use `stream`. Warnings go to the logger ``gwm``.

        Args:
            frames: The RGB frames of one clip, in any form that `segment` takes from memory.
            fps: Their frame rate; None means 24.
            min_size: Drop objects that cover less than this fraction of the frame. None means 0.0002.
            min_seconds: Drop objects that are visible for less than this many seconds. None means 0.25.

        Raises:
            InputError: If an argument or a frame is invalid.
        """
        from gwm import arguments as check
        from tasks.base.options import ObjectOptions
        from tasks.footage.arrays import MemoryFootage
        from tasks.prediction.clips import memory_clip

        check.require(not check.is_path(frames), "frames", frames, "images in memory; pass a path to segment instead")
        limits = ObjectOptions(**check.as_numbers(min_size=min_size, min_seconds=min_seconds))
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
        loaded = self._loaded.with_limits(ObjectOptions(**check.as_numbers(min_size=min_size)))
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
            )
        if warning := findings.warning(predictor.config.track_filter):
            logger.warning("%s", warning)

    def _segment(self, request: ClipRequest) -> Clip:
        from tasks.footage.frames import DecodeOptions
        from tasks.segmentation.runs.clip_run import SegmentOptions
        from tasks.segmentation.runs.segment import segment

        decode = DecodeOptions(assumed_frame_rate=request.frame_rate)
        path = request.footage if isinstance(request.footage, str) else str(request.footage.write(request.folder))
        (card,) = segment(
            [path],
            self._loaded.with_limits(request.limits),
            request.folder,
            SegmentOptions(decode=decode, formats=request.formats, chosen=request.chosen),
            on_progress=lambda now: request.on_progress(now.share or 0.0),
            splits_albums=False,
        ).clips
        if card.doubt:
            logger.warning("%s: %s", card.name, card.doubt)
        return Clip(source=path, folder=request.folder / card.name, _temporary=request.temporary, _uri=request.uri)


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
