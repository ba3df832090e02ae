"""The result of ``segment``: a clip, its tracked objects, and the temporary folder that it has without ``out``."""

from __future__ import annotations

import base64
import os
import shutil
import subprocess
import tempfile
import weakref
from collections.abc import Iterator
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from gwm.entry import entry_point, require_supported_system
from gwm.masks import Masks

if TYPE_CHECKING:
    from tasks.segmentation.objects import FoundObject


_REMOVE_AT_END_OF_INPUT = 'exec 3<&0; (read -r line <&3; rm -rf -- "$0") &'


class ClipObject:
    """One tracked object of a clip, as listed by `Clip.objects`.

    Attributes:
        id: The track id, from 1. It labels the object in the overlay and is its pixel value in ``objects/NNNNN.png``.
        masks: The object's own `Masks`, one for every frame of the clip; empty where the object is not visible.
        colour: Its colour in the overlay, as red, green and blue from 0 to 255.
        share: The fraction of the frame that it covers, averaged over the frames in which it is visible.
        confidence: From 0 to 1, the confidence that it is a single object; None if there is no evidence.
        name: The name given to it in ``gwm review``, or None.
        kind: Its class or ``"unknown"``; None unless the model has learned kinds from labels.
        kind_confidence: From 0 to 1, the confidence in that kind, or None.
    """

    def __init__(self, found: FoundObject, masks: Masks) -> None:
        self.id = found.id
        self.colour = found.colour
        self.masks = masks
        self.share = found.mean_share
        self.confidence = found.confidence
        self.name = found.name
        self.kind = found.kind
        self.kind_confidence = found.kind_confidence
        self._span = range(found.first_frame, found.last_frame + 1)

    def __repr__(self) -> str:
        return f"ClipObject(id={self.id}, frames {self._span[0]} to {self._span[-1]})"

    @property
    def frames(self) -> list[int]:
        """The indices of the frames in which the object is visible."""
        return [frame for frame in self._span if self.masks[frame].any()]

    def box(self, frame: int) -> tuple[int, int, int, int] | None:
        """Return ``(left, top, width, height)`` in pixels, as in COCO; None if the object is not visible in the frame.

        A negative index counts from the end.
        """
        rows, columns = np.nonzero(self.masks[frame])
        if not len(rows):
            return None
        left, top = int(columns.min()), int(rows.min())
        return left, top, int(columns.max()) + 1 - left, int(rows.max()) + 1 - top


class Clip:
    """A segmented video or image, as returned by `segment`. In a notebook it displays its overlay.

    A clip can be pickled, for example to return it from a process pool. A clip in a temporary folder is pickled with
    all its files, so it stays valid after the process that made it has exited; to transfer less, pickle only
    `Clip.masks`. A clip written to ``out`` is pickled as a reference to that folder.

    To open an existing result, call ``Clip(source="holiday.mp4", folder="segmented/holiday")``.

    Args:
        source: Path or URI of the footage; only `Clip.frames` reads it.
        folder: The folder of this one clip, which contains ``masks/``.

    Attributes:
        source: Path or URI of the footage. For frames that were passed in memory, the path of their lossless copy.
    """

    _uri: str | None = None  # the absolute form of ``source``, which survives a change of the working directory

    def __init__(
        self, *, source: str, folder: str | Path, _temporary: TemporaryFolder | None = None, _uri: str | None = None
    ) -> None:
        self.source = source
        self._uri = _uri
        self._folder = Path(folder).absolute()
        self._temporary = _temporary

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in vars(self).items() if name != "masks"}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        if self._temporary:  # its files are now in a folder of this process
            if Path(self.source).parent == self._folder.parent:
                self.source = self._uri = str(self._temporary.path / Path(self.source).name)
            self._folder = self._temporary.path / self._folder.name

    def __repr__(self) -> str:
        from tasks.base.credentials import conceal

        return f"Clip(source={conceal(str(self.source))!r}, folder={str(self._folder)!r})"

    @property
    def folder(self) -> Path:
        """The folder with ``overlay.mp4``, ``masks/``, ``index.html`` and the requested formats.

        Once you have read this property, a temporary folder is kept until the process ends.
        """
        if self._temporary:
            self._temporary.keep_until_exit()
        return self._folder

    @cached_property
    def masks(self) -> Masks:
        """The foreground masks ``[t, h, w]`` at the size of the footage: the union of all objects."""
        return Masks(self._folder / "masks", self._temporary)

    @property
    def objects(self) -> list[ClipObject]:
        """The tracked objects, ordered by id."""
        require_supported_system()
        from tasks.segmentation.objects import read_objects
        from tasks.segmentation.upgrade import label_folder

        found = read_objects(self._folder)
        place = label_folder(self._folder)
        if place.name == "masks":  # the whole foreground is the one object
            return [ClipObject(each, self.masks) for each in found]
        maps = Masks(place, self._temporary)
        return [ClipObject(each, maps.of_object(each.id)) for each in found]

    @property
    def frames(self) -> Iterator[NDArray[np.uint8]]:
        """An iterator over the frames as RGB ``uint8`` arrays ``[h, w, 3]``, decoded one at a time from the source."""
        with entry_point():
            from tasks.footage.discovery import discover
            from tasks.footage.frames import iterate_frames

            for frame in iterate_frames(discover([self._uri or self.source]).items[0]):
                yield frame.image

    def save(self, folder: str | Path) -> Path:
        """Copy all files of the result into a new local folder, and return it. Raises FileExistsError if it exists."""
        return Path(shutil.copytree(self._folder, folder))

    def _repr_html_(self) -> str:
        video = self._folder / "overlay.mp4"
        kind, path = ("video/mp4", video) if video.exists() else ("image/png", self._folder / "overlay.png")
        data = f"data:{kind};base64,{base64.b64encode(path.read_bytes()).decode()}"
        if kind == "image/png":
            return f'<img src="{data}" style="max-width: 100%">'
        return f'<video src="{data}" style="max-width: 100%" controls loop muted autoplay></video>'


class TemporaryFolder:
    """A folder that is removed with the last reference to this object, or when the process ends.

    It is pickled by value: the receiving process gets a folder of its own with the same files.
    """

    def __init__(self, files: dict[str, bytes] | None = None) -> None:
        root = _process_root(os.getpid(), tempfile.gettempdir())
        root.mkdir(mode=0o700, exist_ok=True)  # the system may have removed it while it was empty
        self.path = Path(tempfile.mkdtemp(dir=root))
        self._finalizer = weakref.finalize(self, _remove, self.path, os.getpid())
        for name, content in (files or {}).items():
            (self.path / name).parent.mkdir(parents=True, exist_ok=True)
            (self.path / name).write_bytes(content)

    def __reduce__(self) -> tuple[type[TemporaryFolder], tuple[dict[str, bytes]]]:
        files = (file for file in self.path.rglob("*") if file.is_file())
        return TemporaryFolder, ({str(file.relative_to(self.path)): file.read_bytes() for file in files},)

    def keep_until_exit(self) -> None:
        """Keep the folder for the rest of the process, because the caller has its path and may use it at any time."""
        self._finalizer.detach()


@cache
def _process_root(process: int, parent: str) -> Path:
    """Create the folder that holds all temporary results of a process, and arrange its removal.

    Exit handlers are not enough, because process pools terminate their workers without running them. A background
    shell waits on a pipe that the operating system closes however this process ends, and then removes the folder.
    """
    root = Path(tempfile.mkdtemp(prefix="gwm_", dir=parent)).resolve()
    weakref.finalize(_process_root, _remove, root, process)
    read_end, _write_end = os.pipe()  # the write end stays open on purpose
    command = ["/bin/sh", "-c", _REMOVE_AT_END_OF_INPUT, str(root)]
    null = subprocess.DEVNULL
    subprocess.run(command, stdin=read_end, stdout=null, stderr=null, start_new_session=True, check=False)
    os.close(read_end)
    return root


def _remove(folder: Path, owner: int) -> None:
    if os.getpid() == owner:  # a forked process inherits the finalizer, but does not own the folder
        shutil.rmtree(folder, ignore_errors=True)
