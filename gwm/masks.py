"""A read-only array of masks that decodes its PNG files on demand."""

from __future__ import annotations

import io
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray


class Masks:
    """The masks of a clip: a read-only boolean array ``[t, h, w]`` that loads only the frames you index.

    Indexing follows NumPy's rules and returns NumPy arrays:

    ```python
    masks[3]  # one frame, [h, w]
    masks[-10:]  # the last ten frames
    masks[0, 10:20]  # ten rows of the first frame
    masks[[0, 5, 9]]  # a list of frames; a boolean array works too
    masks[:, 100, 200]  # one pixel over time
    np.asarray(masks)  # everything, at one byte per pixel
    ```

    Get it from `Clip.masks` or `ClipObject.masks`, or open the ``masks`` folder of a result with ``Masks(folder)``.
    Like a `Clip`, it can be pickled.

    Args:
        folder: A folder of PNG files named by frame number. Every non-zero pixel is foreground.

    Raises:
        InputError: If the folder contains no such files.
    """

    dtype = np.dtype(bool)
    """Always ``bool``."""
    ndim = 3
    """Always 3."""

    def __init__(self, folder: str | Path, _temporary: object = None) -> None:
        files = [file for file in Path(folder).absolute().glob("*.png") if file.stem.isdecimal()]
        if not files:
            from tasks.base.errors import InputError

            raise InputError(f"no masks in {folder}: expected 00000.png, 00001.png, ... as gwm segment writes them")
        self._files: list[Path | bytes] = [*sorted(files, key=lambda file: int(file.stem))]
        self._temporary = _temporary  # its folder exists as long as this reference
        self._id: int | None = None

    def of_object(self, object_id: int) -> Masks:
        """Return the masks of one id. They share the list of files, which is long in a long recording."""
        masks = object.__new__(Masks)
        vars(masks).update(vars(self), _id=object_id)
        return masks

    def __getstate__(self) -> dict[str, Any]:
        if self._temporary is None:
            return vars(self)
        contents = [file.read_bytes() if isinstance(file, Path) else file for file in self._files]
        return {**vars(self), "_files": contents, "_temporary": None}

    def __repr__(self) -> str:
        return f"Masks(shape={self.shape})"

    def __len__(self) -> int:
        return len(self._files)

    @cached_property
    def shape(self) -> tuple[int, int, int]:
        """The number of frames, the height and the width."""
        height, width = self._read(0).shape
        return len(self), height, width

    def __iter__(self) -> Iterator[NDArray[np.bool_]]:
        return map(self._read, range(len(self)))

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> NDArray[Any]:
        return np.asarray(self[:], dtype)

    def __getitem__(self, index: Any) -> NDArray[np.bool_]:
        shape = np.broadcast_to(False, self.shape)[index].shape  # NumPy validates the index and raises its own errors
        if type(index) is int:
            return self._read(index)
        parts, position = _split_index(index)
        first = parts[position]
        rest = tuple(parts[position + 1 :])
        if position == 0 and isinstance(first, slice) and not any(isinstance(part, np.ndarray) for part in rest):
            return self._stack(range(len(self))[first], shape[1:], rest)  # cropped frame by frame, to save memory
        frames, parts[position] = _select_frames(first, len(self))
        selected: NDArray[np.bool_] = self._stack(frames, self.shape[1:], ())[tuple(parts)]
        return selected

    def _stack(self, frames: range | list[int], shape: tuple[int, ...], crop: tuple[Any, ...]) -> NDArray[np.bool_]:
        stack = np.empty((len(frames), *shape), bool)
        for row, frame in enumerate(frames):
            stack[row] = self._read(frame)[crop]
        return stack

    def _read(self, frame: int) -> NDArray[np.bool_]:
        from PIL import Image

        file = self._files[frame]
        with Image.open(io.BytesIO(file) if isinstance(file, bytes) else file) as image:
            levels = np.asarray(image)
        return levels > 0 if self._id is None else levels == self._id


def _split_index(index: Any) -> tuple[list[Any], int]:
    """Return the parts of a valid NumPy index, and the position of the part that selects frames."""
    given = index if isinstance(index, tuple) else (index,)
    parts = [_as_index_part(part) for part in given]
    num_axes = [_num_axes(part) for part in parts]
    covers_frames = (at for at, part in enumerate(parts) if num_axes[at] or (part is ... and sum(num_axes) < 3))
    position = next(covers_frames, len(parts))
    if position == len(parts) or parts[position] is ...:
        parts.insert(position, slice(None))
    return parts, position


def _as_index_part(part: Any) -> Any:
    """Return a basic index unchanged, and a list, tensor or array as an array of booleans or integers."""
    if part is None or part is ... or type(part) in (int, slice):
        return part
    array = np.asarray(part)
    return array if array.dtype == bool else array.astype(np.intp)


def _num_axes(part: Any) -> int:
    """Return how many axes a part of an index consumes, not counting an ellipsis."""
    if isinstance(part, np.ndarray) and part.dtype == bool:
        return part.ndim
    return 0 if part is None or part is ... else 1


def _select_frames(part: Any, num_frames: int) -> tuple[range | list[int], Any]:
    """Return the frames that a part of an index needs, and the same part for a stack of only those frames."""
    if isinstance(part, slice):
        return range(num_frames)[part], slice(None)
    part = np.asarray(part)
    if part.dtype == bool:
        frames = np.flatnonzero(part.any(axis=tuple(range(1, part.ndim))))
        return frames.tolist(), part[frames]
    frames, rows = np.unique(part % num_frames, return_inverse=True)
    return frames.tolist(), rows.reshape(part.shape)
