"""Turns the frames of a clip into rows: estimates their optical flow, and encodes both."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import partial

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from model.optical_flow.estimator import OpticalFlowEstimator, clip_flows
from model.optical_flow.keyframes import keyframe_flows
from model.threads import prefetched
from tasks.base.errors import FootageError, InputError
from tasks.dataset.clips import ClipObserver
from tasks.dataset.flow_codec import decode_flow, encode_flow
from tasks.dataset.recipe import Recipe
from tasks.dataset.writer import FrameRow
from tasks.footage.frames import Frame
from tasks.ingest.flow_memory import require_memory
from tasks.ingest.reuse import StoredFlows

FLOWS_AHEAD = 2
"""Optical flow is estimated this many frames ahead of encoding, so that the two overlap."""


def frame_rows(
    estimator: OpticalFlowEstimator | None,
    frames: Iterator[Frame],
    recipe: Recipe,
    *,
    stored: StoredFlows | None = None,
    observer: ClipObserver | None = None,
) -> Iterator[FrameRow]:
    """Yield the encoded rows of ``frames``, in order.

    Optical flow is estimated in a thread, ``FLOWS_AHEAD`` frames ahead of encoding. Memory holds as many frames as the
    longest gap.

    The gaps that ``stored`` provides are copied instead of estimated. ``observer`` receives every frame.
    """
    waiting: deque[Frame] = deque()
    gaps = tuple(gap for gap in recipe.gaps if stored is None or gap not in stored.gaps)

    def images() -> Iterator[Tensor]:
        for frame in frames:
            if gaps:
                require_memory(frame.image.shape, recipe, str(getattr(estimator, "device", "cpu")))
            waiting.append(frame)
            # Copies only when necessary: torch accepts neither negative strides nor read-only arrays.
            yield torch.from_numpy(np.require(frame.image, requirements=["C", "W"])).permute(2, 0, 1)

    sparse_flows = partial(keyframe_flows, stride=recipe.flow_stride, max_side=recipe.flow_max_side)
    estimate = clip_flows if recipe.is_dense else sparse_flows
    estimated = estimate(estimator, images(), gaps) if estimator and gaps else ({} for _ in images())
    with prefetched(_with_rejections(estimated), FLOWS_AHEAD) as ahead:
        for tensors in ahead:
            frame = waiting.popleft()
            size = frame.image.shape[0], frame.image.shape[1]
            flows = {gap: None if flow is None else flow.numpy() for gap, flow in tensors.items()}
            encoded = {gap: None if flow is None else encode_flow(flow, size) for gap, flow in flows.items()}
            row = _row(frame, recipe, encoded | (stored.of(frame) if stored else {}))
            if observer is not None:
                copied = None if observer.gap in flows else row.flows.get(observer.gap)
                flow = decode_flow(copied) if copied else flows.get(observer.gap)
                observer.see(row, frame.image, flow, is_damaged=frame.is_damaged)
            yield row
    if stored is not None:
        stored.require_end()


def _with_rejections(flows: Iterator[dict[int, Tensor | None]]) -> Iterator[dict[int, Tensor | None]]:
    """Yield ``flows``; an InputError of the estimator means that the frames are too small, so reject the footage."""
    try:
        yield from flows
    except InputError as error:
        raise FootageError("too_small", str(error)) from error


def stored_jpeg(frame: Frame, recipe: Recipe) -> bytes:
    """Encode a frame; if its source file is a JPEG of exactly these pixels, return that file unchanged."""
    quality = [cv2.IMWRITE_JPEG_QUALITY, recipe.jpeg_quality]
    return frame.jpeg or _encode(".jpg", cv2.cvtColor(frame.image, cv2.COLOR_RGB2BGR), quality)


def _row(frame: Frame, recipe: Recipe, flows: dict[int, bytes | None]) -> FrameRow:
    height, width = frame.image.shape[:2]
    mask = frame.annotation
    return FrameRow(
        time_seconds=frame.time_seconds,
        width=width,
        height=height,
        jpeg=stored_jpeg(frame, recipe),
        annotation=None if mask is None else _encode(".png", mask.astype(np.uint8) * 255, []),
        flows=flows,
    )


def _encode(extension: str, image: NDArray[np.uint8], options: list[int]) -> bytes:
    is_encoded, data = cv2.imencode(extension, image, options)
    if not is_encoded:
        raise FootageError("internal", f"OpenCV could not encode a {image.shape} frame as {extension}")
    return bytes(data)
