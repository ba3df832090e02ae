"""The pyfunc behind ``mlflow.pyfunc.load_model`` and ``mlflow models serve``. It reads no pickle.

``read_request`` bounds the memory that a request takes before MLflow has parsed it.
Registered models name this module, so it must not be moved or renamed.
"""

from __future__ import annotations

import base64
import re
import sys
from collections.abc import AsyncIterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Float
from mlflow.exceptions import MlflowException
from mlflow.protos.databricks_pb2 import INVALID_PARAMETER_VALUE
from numpy.typing import NDArray
from torch import Tensor

from model.masks.shapes import Image, Mask
from model.video.trained_method import TrainedMethod
from tasks.base.errors import FootageError, InputError
from tasks.decoding.images import decode_image
from tasks.prediction.networks import build_predictor, preset_of_model
from tasks.registry.model_files import LoadedModel, load_model

MAX_BYTES = 64_000_000
MAX_VALUES = 9_000_000
"""Numbers, strings and lists. The pixels of a 1080p image are 8.3 million."""

_MAX_DEPTH = 16
_MAX_PADDED_CHARACTERS = 128_000_000  # NumPy pads every value to the longest string, at four bytes a character
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
_NOT_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))
_MAX_CLIP_PIXELS = 256_000_000  # the frames of a clip are in memory together
_SERVER_MODULE = "mlflow.pyfunc.scoring_server.app"
_ADVICE = "send fewer or smaller images at a time, as JPEG files in Base64"
_EXPECTED = "a list of image files in Base64, or RGB pixels [n >= 1, H, W, 3] as integers from 0 to 255"


async def read_request(chunks: AsyncIterable[bytes], content_type: str) -> bytes:
    """Return the body of a request; raises InputError if it is too large or too deep."""
    kept = []
    num_bytes = 0
    async for chunk in chunks:  # to the end, since a client that is still sending reads no answer
        num_bytes += len(chunk)
        if num_bytes <= MAX_BYTES:
            kept.append(chunk)
    if num_bytes > MAX_BYTES:
        raise InputError(f"the request has {num_bytes} bytes: expected at most {MAX_BYTES}; {_ADVICE}")
    if "csv" in content_type or "parquet" in content_type:
        raise InputError("the request is a table: expected application/json with images in `inputs`")
    body = b"".join(kept)
    _check_json(body)
    return body


def _check_json(body: bytes) -> None:
    if body.count(b'"') > MAX_VALUES // 10:
        raise InputError(f"the request has more than {MAX_VALUES // 20} strings: {_ADVICE}")
    longest = max((found.end() - found.start() for found in _STRING.finditer(body)), default=0)
    structure = _STRING.sub(b"", body)
    num_values = sum(map(structure.count, (b",", b"[", b"{")))  # each precedes a value
    if num_values > MAX_VALUES:
        raise InputError(f"the request has {num_values} values: expected at most {MAX_VALUES}; {_ADVICE}")
    brackets = np.frombuffer(structure.translate(None, _NOT_BRACKETS)[: 2 * MAX_VALUES], np.uint8)
    steps = np.where((brackets == ord("[")) | (brackets == ord("{")), np.int8(1), np.int8(-1))
    if (depth := steps.cumsum(dtype=np.int32).max(initial=0)) > _MAX_DEPTH:
        raise InputError(f"the request is nested {depth} deep: expected a list of images, or pixels [n, H, W, 3]")
    if (num_values - 1) * longest > _MAX_PADDED_CHARACTERS:
        raise InputError(f"the request has {num_values} values, the longest of {longest} characters: {_ADVICE}")


class _BadRequestError(InputError, MlflowException):
    """MLflow's server passes only its own kind of exception on to the client."""

    def __init__(self, message: str) -> None:
        self._message = message
        MlflowException.__init__(self, message, INVALID_PARAMETER_VALUE)

    @property
    def message(self) -> str:
        """The explanation. The server would prefix it with the whole request, so it cannot be changed."""
        return self._message

    @message.setter
    def message(self, _: str) -> None: ...


class ServedModel:
    """Segments single images exactly as ``gwm segment IMAGE --model MODEL`` does, always on the CPU.

    A causal model finds nothing in a single image, so it takes the images of a request as one clip.
    """

    def __init__(self, loaded: LoadedModel) -> None:
        self.loaded = loaded
        self._predictor = build_predictor(preset_of_model(loaded.experiment), loaded, estimator=None)

    def predict(self, images: Any, params: Mapping[str, Any] | None = None) -> dict[str, NDArray[Any]]:
        """Segment images: independently, or for a causal model as consecutive frames.

        RGB pixels [n, H, W, 3] get ``masks``, bool [n, H, W], and the raw ``probabilities`` of the model's own network,
        float32 [n, k, h, w]. Image files of any size, as bytes or in Base64, get ``masks`` as PNG files in Base64.
        ``params`` is part of MLflow's interface and is not used.
        """
        is_clip = self._predictor.config.pipeline.is_causal
        if (files := _files_in(images)) is not None:
            decoded = _decode_files(files, needs_one_size=is_clip)
            clips = [list(decoded)] if is_clip else ([image] for image in decoded)
            return {"masks": np.array([_as_png(each.mask) for clip in clips for each in self._predictor.predict(clip)])}
        pixels = _pixels_in(images)
        if is_clip:
            found = [(each.mask, each.segments[None]) for each in self._predictor.predict(list(pixels))]
        else:
            found = [self._segment(image) for image in pixels]
        masks, probabilities = zip(*found, strict=True)
        return {"masks": np.stack(masks), "probabilities": torch.cat(probabilities).numpy()}

    def _segment(self, image: Image) -> tuple[Mask, Float[Tensor, "1 k h w"]]:
        outputs: list[Tensor] = []
        chunk = self._predictor.segment_chunk([image], on_batch=lambda _, found: outputs.append(found.probabilities))
        (prediction,) = self._predictor.render([chunk], [image])
        if isinstance(self._predictor.config.pipeline, TrainedMethod):
            return prediction.mask, outputs[0]
        with torch.no_grad():  # other pipelines run another network, or the model's own on another input
            batch = torch.from_numpy(image[None].copy()).permute(0, 3, 1, 2).float()
            return prediction.mask, self.loaded.method.segment(batch).probabilities


def _load_pyfunc(path: str) -> ServedModel:
    """Load the model folder below ``path``. MLflow calls this function by name."""
    folder = next(iter(sorted(Path(path).rglob("model.json"))), Path(path) / "model.json").parent
    if _SERVER_MODULE in sys.modules:
        _limit_requests()
    return ServedModel(load_model(str(folder)))


def _limit_requests() -> None:
    """Make the server of ``mlflow models serve`` check what it reads. It has neither a limit nor a hook for one."""
    from fastapi import Request  # which that server has imported

    async def body(self: Request) -> bytes:
        try:
            return await read_request(self.stream(), self.headers.get("content-type", ""))
        except InputError as error:
            raise _BadRequestError(str(error)) from None

    Request.body = body  # type: ignore[method-assign, assignment]


def _files_in(request: object) -> Sequence[str | bytes] | None:
    """Return the image files of a request; None if it has none."""
    if isinstance(request, np.ndarray) and request.dtype.kind in "UO":
        request = request.ravel().tolist()
    files = [request] if isinstance(request, str | bytes) else request
    if isinstance(files, list | tuple) and files and all(isinstance(each, str | bytes) for each in files):
        return files
    return None


def _decode_files(files: Sequence[str | bytes], *, needs_one_size: bool) -> Iterator[Image]:
    """Yield the RGB pixels of each file."""
    size = None
    for number, file in enumerate(files, 1):
        name = f"image {number} of the request"
        try:
            content = file if isinstance(file, bytes) else base64.b64decode(file.rpartition("base64,")[2])
            image = decode_image(content, name).image
        except FootageError as error:
            reason = error.detail if error.reason == "too_large" else f"{name} is no intact image file"
            raise _BadRequestError(f"{reason}: expected JPEG, PNG, WebP, HEIC, BMP or TIFF in Base64") from error
        except ValueError as error:
            raise _BadRequestError(f"{name} is not valid Base64: expected {_EXPECTED}") from error
        size = size or image.shape
        if needs_one_size and image.shape != size:
            raise _BadRequestError(f"{name} differs in size from the first: expected the frames of one camera")
        if needs_one_size and len(files) * image.shape[0] * image.shape[1] > _MAX_CLIP_PIXELS:
            raise _BadRequestError(
                f"the request has {len(files)} frames of {image.shape[1]}x{image.shape[0]}: expected at most "
                f"{_MAX_CLIP_PIXELS} pixels in all; send fewer or smaller frames"
            )
        yield image


def _pixels_in(request: object) -> NDArray[np.uint8]:
    """Return the pixels [n, H, W, 3] of a request."""
    if not isinstance(request, np.ndarray):
        raise _BadRequestError(f"predict({type(request).__name__}): expected {_EXPECTED}")
    if request.dtype not in (np.uint8, np.int64, np.float64):  # the numbers of JSON arrive as the last two
        raise _BadRequestError(f"predict(array of {request.dtype}): expected {_EXPECTED}")
    if request.ndim != 4 or request.shape[-1] != 3 or not request.size:
        raise _BadRequestError(f"predict(images of shape {request.shape}): expected {_EXPECTED}")
    pixels = np.nan_to_num(request).clip(0, 255).astype(np.uint8)
    is_scaled = request.dtype.kind == "f" and 0 < request.max() <= 1
    if is_scaled or np.any(np.abs(pixels - request) >= 1) or not np.isfinite(request).all():
        raise _BadRequestError(f"predict(values from {request.min():g} to {request.max():g}): expected {_EXPECTED}")
    return pixels


def _as_png(mask: Mask) -> str:
    """Return a mask as a PNG file of 0 and 255, in Base64."""
    return base64.b64encode(cv2.imencode(".png", mask * np.uint8(255))[1].tobytes()).decode()
