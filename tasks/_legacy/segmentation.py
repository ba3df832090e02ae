"""Segmentation, and functions on masks and images, whose successors take other arguments."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.foreground import ForegroundRule, group_mask
from model.masks import CLICK_RADIUS, Image, Mask, Pixel
from model.masks.soft import paste_masks, resize_mask, roi_slices
from model.optical_flow import OpticalFlowEstimator
from model.video import CrfRefinement, PredictorConfig, presets
from tasks.compute.shares import Needs
from tasks.errors import InputError
from tasks.footage import DecodeOptions
from tasks.object_options import ObjectOptions
from tasks.prediction import LoadedPredictor, PredictorSpec, build_predictor
from tasks.registry import LoadedModel
from tasks.segmentation import runs
from tasks.segmentation.results._png import png_bytes
from tasks.storage import Location
from tasks.training.adaptation import AdaptationOptions, ClipAdapter
from tasks.visualisation.pictures import resized


@dataclass(frozen=True, kw_only=True)
class ClipOptions:
    """The size of the optical flow, and the rule that selects the foreground segments."""

    flow_max_side: int = 427
    rule: ForegroundRule = "motion"


@dataclass(frozen=True, kw_only=True)
class SegmentOptions:
    """The options of ``segment``. ``crf`` names the parameters of a dense CRF."""

    clip: ClipOptions = field(default_factory=ClipOptions)
    decode: DecodeOptions = field(default_factory=DecodeOptions)
    crf: str | None = None
    model_reference: str | None = None
    crf_max_side: int | None = None
    preset: PredictorConfig | None = None
    objects: ObjectOptions | None = None
    formats: tuple[str, ...] = ()
    chosen: tuple[int, ...] = ()


def segment(
    inputs: Sequence[str],
    model: LoadedModel,
    out: str | Path,
    *,
    estimator: OpticalFlowEstimator | None,
    options: SegmentOptions | None = None,
    device: str = "cpu",
    adaptation: AdaptationOptions | None = None,
    on_progress: Callable[[runs.SegmentProgress], None] | None = None,
) -> runs.SegmentResult:
    """Segment footage with a trained GWM, AMD or IMAS, and write the results into ``out``."""
    options = options or SegmentOptions()
    preset = options.preset or presets.TRAINED_METHOD
    if options.preset is None:
        pipeline: Any = preset.pipeline
        flow = replace(pipeline.flow, side_px=options.clip.flow_max_side)
        preset = preset.with_settings(flow=flow, segmentation=replace(pipeline.segmentation, rule=options.clip.rule))
    if options.crf:
        preset = preset.with_settings(refinement=CrfRefinement(preset=options.crf, max_side_px=options.crf_max_side))
    spec = PredictorSpec(
        preset=preset, reference=options.model_reference, limits=options.objects, adaptation=adaptation
    )
    loaded = LoadedPredictor(
        spec=spec,
        model=model,
        predictor=build_predictor(spec.config, model, estimator, device),
        adapter=ClipAdapter(model, estimator, adaptation, device=device) if adaptation else None,
    )
    today = runs.SegmentOptions(decode=options.decode, formats=options.formats, chosen=options.chosen)
    return runs.segment(inputs, loaded, out, today, on_progress=on_progress or (lambda progress: None))


def former_options(present: Callable[..., None], options: runs.SegmentOptions, **given: Any) -> None:
    """Initialise today's options, and add the fields that only ``segment_with_model`` reads."""
    former = SegmentOptions(**given)
    present(options, decode=former.decode, formats=former.formats, chosen=former.chosen)
    vars(options).update(vars(former))


def segment_with_model(present: Any, *arguments: Any, options: Any = None, workers: None = None, **given: Any) -> Any:
    """Call ``segment`` with a model and an estimator in place of a ``LoadedPredictor``."""
    return segment(*arguments, options=SegmentOptions(**vars(options)) if options else None, **given)


def read_summary(
    present: Any, result: Location, keys: Collection[str] | str = (), *, request: str | None = None
) -> object:
    """Return the key and the summary of a result with one of ``keys``, or the summary alone for a single key."""
    found = present(result)
    if isinstance(wanted := request or keys, str):
        return found[1] if found and found[0] == wanted else None
    return found if found and found[0] in wanted else None


class MaskRefiner:
    """Refines masks by the dense CRF of this name, on the CPU."""

    def __init__(self, name: str, *, max_side: int | None = None) -> None:
        self.name = name
        self._refinement = CrfRefinement(preset=name, max_side_px=max_side)

    def soft_mask(self, picture: Image, soft: Float[Tensor, "H W"]) -> Float[Tensor, "H W"]:
        """Return the refined probabilities."""
        return self._refinement.refine(picture, soft)

    def mask(self, picture: Image, soft: Float[Tensor, "H W"]) -> Bool[Tensor, "H W"]:
        """Return the refined mask."""
        return self.soft_mask(picture, soft) > 0.5

    def masks(self, picture: Image, soft: Float[Tensor, "m H W"]) -> Bool[Tensor, "m H W"]:
        """Refine several masks of one image."""
        return torch.stack([self.mask(picture, each) for each in soft])


def build_refiner(name: str | None, *, max_side: int | None = None) -> MaskRefiner | None:
    """Return the refiner of this name, or None for None."""
    return MaskRefiner(name, max_side=max_side) if name else None


def native_mask(probabilities: Float[Tensor, "k h w"], segments: Sequence[int], size: tuple[int, int]) -> Mask:
    """Return the pixels that belong to these segments, at ``size``."""
    return resize_mask(group_mask(probabilities, tuple(segments)), size).numpy() > 0.5


def cut(picture: Image, box: Float[Tensor, " 4"]) -> Image:
    """Return the part of an image in a box in fractions of the frame."""
    return picture[roi_slices(picture.shape, box)]


def needs_of_clip(estimator: str | None, *, trains: bool = False) -> Needs:
    """Return the resources of one worker."""
    return PredictorSpec(estimator=estimator, adaptation=AdaptationOptions() if trains else None).needs


def put_back(part: Float[Tensor, "h w"], box: Float[Tensor, " 4"], size: tuple[int, int]) -> Float[Tensor, "H W"]:
    """Return the mask of a whole frame, given that of a box in fractions of the frame."""
    return paste_masks(part[None], box[None], size)[0]


def spot(point: Pixel, size: tuple[int, int], radius: int = CLICK_RADIUS) -> Mask:
    """Return a disc around a click."""
    return np.asarray(cv2.circle(np.zeros(size, np.uint8), point, radius, (1,), cv2.FILLED), bool)


def encode_png(picture: Image) -> bytes:
    """Encode a grey image [H, W] or a BGR image [H, W, 3]."""
    return png_bytes(picture if picture.ndim == 2 else np.ascontiguousarray(picture[..., ::-1]))


def contact_strip(
    pictures: Sequence[Image], *, height: int = 180, gap_px: int = 4, background: tuple[int, int, int] = (255, 255, 255)
) -> Image:
    """Set images side by side at one height."""
    if not pictures:
        raise InputError("contact_strip got no image: expected at least one")
    gap = np.full((height, gap_px, 3), background, np.uint8)
    parts = [part for picture in pictures for part in (gap, resized(picture, height=height))]
    return np.concatenate(parts[1:], axis=1)
