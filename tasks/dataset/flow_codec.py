"""Compresses optical flow to about 1/30 of its size for DIS and 1/13 otherwise, with an error of at most 1/128 px.

1. Fixed point: ``round(flow * 64)`` as int16, up to +-511.98 px. Larger components are clamped and counted.
2. 2-D delta: each value minus ``left + above - above left``, wrapping in 16 bits.
3. Zigzag: 0, -1, 1, -2, ... become 0, 1, 2, 3, ...
4. Byte planes: all low bytes, then all high bytes, which are nearly all zero.
5. zstd, level 1.

DIS computes flow on a grid of half or a quarter of the frame's size and upsamples it bilinearly. Such a flow is stored
as that coarse grid, after checking that upsampling it again reproduces every pixel within the same error.

The header holds magic, version, steps per pixel, height, width, number of clamped components and, in version 2, the
stride of the grid. Version 1 stores every pixel. Version 3 stores flow that was estimated at another size than the
frame's, and has the rows and columns of that grid.
"""

from __future__ import annotations

import struct

import cv2
import numpy as np
import numpy.typing as npt
import pyarrow as pa

from model.compiled import compiled
from tasks.base.errors import DatasetError, InputError
from tasks.dataset.schema import STEPS_PER_PIXEL

MAX_ERROR_PX = 0.5 / STEPS_PER_PIXEL
"""Largest difference between a decoded and an original component that was not clamped."""

_LARGEST_STEP = 32767
MAX_FLOW_PX = _LARGEST_STEP / STEPS_PER_PIXEL
"""Components beyond this are clamped to it."""

_GRID_STRIDES = (4, 2)  # of OpenCV's DIS: presets fast and ultrafast, preset medium
_MAGIC = b"GWMF"
_HEADER = struct.Struct("<4sHHIII")
_STRIDE = struct.Struct("<I")
_GRID = struct.Struct("<II")
_MAX_PIXELS = 1 << 28

Planes = npt.NDArray[np.uint8]
Flow = npt.NDArray[np.float32]


def encode_flow(flow: Flow, size: tuple[int, int] | None = None) -> bytes:
    """Encode optical flow float32 [2, H, W] in pixels.

    ``size`` is the frame's height and width. A field of another size is stored as it is and resized when it is decoded;
    its vectors must be in pixels of the frame.

    Raises InputError for another shape or type, and for NaN and infinity, which a failed estimator returns.
    """
    if flow.dtype != np.float32 or flow.ndim != 3 or flow.shape[0] != 2 or 0 in flow.shape:
        raise InputError(f"encode_flow(flow={flow.dtype} {flow.shape}): expected float32 [2, H, W] in pixels")
    if not np.isfinite(flow).all():
        raise InputError("encode_flow(flow): contains NaN or infinity; expected displacements in pixels")
    flow = np.ascontiguousarray(flow)
    if size in (None, flow.shape[1:]):
        stride, planes, num_clamped = _encode_grid(flow) or (1, *_encode_pixels(flow))
        version, grid = (1, b"") if stride == 1 else (2, _STRIDE.pack(stride))
    else:
        planes, num_clamped = _encode_pixels(flow)
        version = 3
        grid = _GRID.pack(*flow.shape[1:])
    header = _HEADER.pack(_MAGIC, version, STEPS_PER_PIXEL, *(size or flow.shape[1:]), num_clamped) + grid
    return header + bytes(pa.Codec("zstd", 1).compress(planes, asbytes=True))


def decode_flow(data: bytes | memoryview) -> Flow:
    """Return the flow that ``encode_flow`` encoded, float32 [2, H, W] in pixels.

    Raises DatasetError when the bytes are damaged or of an unknown version.
    """
    version, steps_per_pixel, height, width, _ = _read_header(data)
    start = _HEADER.size
    stride = 1
    if version == 2:
        start += _STRIDE.size
        stride = _STRIDE.unpack_from(data, _HEADER.size)[0] if len(data) >= start else 0
    rows, columns = (height // stride, width // stride) if stride > 0 else (0, 0)
    if version == 3:
        start += _GRID.size
        rows, columns = _GRID.unpack_from(data, _HEADER.size) if len(data) >= start else (0, 0)
    has_size = 0 < height * width <= _MAX_PIXELS and rows * columns <= _MAX_PIXELS
    if steps_per_pixel < 1 or not has_size or min(rows, columns) < (1 if stride == 1 else 2):
        raise DatasetError(
            f"stored optical flow claims {height}x{width} at 1/{steps_per_pixel} px and a value every {stride} px: "
            "its header is damaged"
        )
    num_bytes = 4 * rows * columns
    try:
        plain = pa.Codec("zstd").decompress(memoryview(data)[start:], decompressed_size=num_bytes)
    except (OSError, ValueError) as error:
        raise DatasetError(f"stored optical flow is damaged ({error})") from error
    if plain.size != num_bytes:
        raise DatasetError(f"stored optical flow holds {plain.size} bytes, expected {num_bytes}")
    stored = _decode_pixels(np.frombuffer(plain, np.uint8).reshape(2, 2, rows, columns), steps_per_pixel)
    return stored if (rows, columns) == (height, width) else _upsample(stored, height, width)


def num_clamped_components(data: bytes | memoryview) -> int:
    """Return how many components of a stored flow were beyond MAX_FLOW_PX, without decoding it."""
    return _read_header(data)[-1]


def _read_header(data: bytes | memoryview) -> tuple[int, int, int, int, int]:
    if len(data) < _HEADER.size:
        raise DatasetError(f"stored optical flow has {len(data)} bytes, less than its header")
    magic, version, *rest = _HEADER.unpack_from(data)
    if magic != _MAGIC or version not in (1, 2, 3):
        raise DatasetError(f"stored optical flow starts with {magic!r} version {version}, expected {_MAGIC!r} 1 to 3")
    return (version, *rest)


# Recovering the coarse grid that DIS upsampled.


@np.errstate(over="ignore", invalid="ignore")  # huge vectors overflow here, and then fail the final check
def _encode_grid(flow: Flow) -> tuple[int, Planes, int] | None:
    """Return the stride, the planes and 0 clamped components if the flow was upsampled from a grid, else None."""
    height, width = flow.shape[1:]
    for stride in _GRID_STRIDES:
        rows, columns = height // stride, width // stride
        if min(rows, columns) < 2:
            continue
        middle = flow[:, height // 2, None]  # test a single row first, which is cheap
        if not _is_close(_upsample(_recover_nodes(middle, columns), 1, width), middle):
            continue
        grid = _recover_nodes(_recover_nodes(flow.swapaxes(1, 2), rows).swapaxes(1, 2), columns)
        planes, num_clamped = _encode_pixels(np.ascontiguousarray(grid))
        if num_clamped == 0 and _is_close(_upsample(_decode_pixels(planes, STEPS_PER_PIXEL), height, width), flow):
            return stride, planes, 0
    return None


def _recover_nodes(lines: Flow, num_nodes: int) -> Flow:
    """Invert linear upsampling along the last axis, and return the values at the grid nodes.

    Pixel x of n lies at position (x + 0.5) m / n - 0.5 among m nodes. Each node is extrapolated from the two pixels to
    its right.
    """
    num_pixels = lines.shape[-1]
    step = num_nodes / num_pixels
    place = ((np.arange(num_pixels) + 0.5) * step - 0.5).clip(0, num_nodes - 1)
    node = np.arange(num_nodes)
    first = np.searchsorted(place, node)
    left, right = lines[..., first], lines[..., np.minimum(first + 1, num_pixels - 1)]
    nodes: Flow = left - ((place[first] - node) / step).astype(np.float32) * (right - left)
    return nodes


def _upsample(grid: Flow, height: int, width: int) -> Flow:
    flow = np.empty((len(grid), height, width), np.float32)
    for small, large in zip(grid, flow, strict=True):
        cv2.resize(small, (width, height), dst=large, interpolation=cv2.INTER_LINEAR)
    return flow


def _is_close(flow: Flow, other: Flow) -> bool:
    return bool(np.abs(flow - other).max() <= MAX_ERROR_PX)


# Steps 1 to 4.


def _encode_pixels(flow: Flow) -> tuple[Planes, int]:
    """Return byte planes [2 low/high, 2, H, W] of flow [2, H, W], and the number of clamped components."""
    planes = np.empty((2, *flow.shape), np.uint8)
    return planes, _split(flow, np.float32(STEPS_PER_PIXEL), planes)


def _decode_pixels(planes: Planes, steps_per_pixel: int) -> Flow:
    flow = np.empty(planes.shape[1:], np.float32)
    _join(planes, np.float32(1 / steps_per_pixel), flow)
    return flow


@compiled
def _split(flow: Flow, steps_per_pixel: np.float32, planes: Planes) -> int:
    """Fill planes and return how many components were clamped.

    Three loops per row let the compiler vectorise: no iteration depends on the previous one.
    """
    num_columns = flow.shape[2]
    above = np.empty(num_columns, np.int16)
    steps = np.empty(num_columns, np.int16)
    slopes = np.zeros(num_columns + 1, np.int16)
    largest = np.float32(_LARGEST_STEP)
    num_clamped = 0
    for channel in range(flow.shape[0]):
        above[:] = 0
        for row in range(flow.shape[1]):
            pixels = flow[channel, row]
            low = planes[0, channel, row]
            high = planes[1, channel, row]
            for column in range(num_columns):
                step = np.rint(pixels[column] * steps_per_pixel)
                num_clamped += abs(step) > largest
                steps[column] = np.int16(min(max(step, -largest), largest))
            for column in range(num_columns):
                slopes[column + 1] = np.int16(steps[column] - above[column])
                above[column] = steps[column]
            for column in range(num_columns):
                delta = np.int16(slopes[column + 1] - slopes[column])
                zigzag = np.uint16(np.int16(delta << np.int16(1)) ^ np.int16(delta >> np.int16(15)))
                low[column] = np.uint8(zigzag & np.uint16(255))
                high[column] = np.uint8(zigzag >> np.uint16(8))
    return num_clamped


@compiled
def _join(planes: Planes, pixels_per_step: np.float32, flow: Flow) -> None:
    """Fill flow. Splitting off the one sequential loop (the prefix sum) lets the other two vectorise."""
    num_columns = planes.shape[3]
    above = np.empty(num_columns, np.int16)
    slopes = np.empty(num_columns, np.int16)
    for channel in range(planes.shape[1]):
        above[:] = 0
        for row in range(planes.shape[2]):
            low = planes[0, channel, row]
            high = planes[1, channel, row]
            pixels = flow[channel, row]
            for column in range(num_columns):
                zigzag = np.uint16(low[column]) | (np.uint16(high[column]) << np.uint16(8))
                slopes[column] = np.int16((zigzag >> np.uint16(1)) ^ np.uint16(-np.int16(zigzag & np.uint16(1))))
            slope = np.int32(0)
            for column in range(num_columns):
                slope += np.int32(slopes[column])
                slopes[column] = np.int16(slope)
            for column in range(num_columns):
                above[column] = np.int16(above[column] + slopes[column])
                pixels[column] = np.float32(above[column]) * pixels_per_step
