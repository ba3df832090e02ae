"""One clip under review: what was found in it, what was corrected, and what that makes of each frame.

Every correction is on the disk, beside the masks, before it is answered. The masks change when they are saved. Several
threads may use a clip: one answers a person, others look at the rest of the clip.
"""

from __future__ import annotations

import json
import shutil
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import takewhile
from pathlib import Path
from typing import Any

import numpy as np
from jaxtyping import Bool, UInt8

from tasks.errors import InputError, StorageError
from tasks.review.corrections._corrections import (
    Confirm,
    Correction,
    Name,
    Outline,
    Painted,
    Part,
    corrected,
    corrections_json,
    frames_of,
    free_id,
    names_of,
    read_corrections,
    to_spread,
)
from tasks.review.corrections._renumber import match_objects, renumbered
from tasks.review.pixels import Effect, Region
from tasks.segmentation import (
    CORRECTIONS_FILE,
    CORRECTIONS_FOLDER,
    RESULT_FILE,
    CorrectedClip,
    ResultFolder,
    refresh_gallery,
    request_of,
    write_corrected,
)
from tasks.segmentation.measures import small
from tasks.segmentation.objects import read_ids, read_objects
from tasks.storage import location

FOUND_FOLDER = "found"
"""The ids as they were found, once corrected ones have taken their place."""

_MASK_FOLDERS = (FOUND_FOLDER, "objects", "masks")  # the first that is there; earlier releases wrote masks alone
_NO_FRAMES = (0, -1)

Span = tuple[int, int]
"""First and last of some frames."""


class ClipReview:
    """The result of a clip with its corrections. Raises InputError when those can not be read."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.name = folder, folder.name
        record = json.loads((folder / RESULT_FILE).read_bytes())
        self.num_frames, self.source = int(record["num_frames"]), str(record["source"])
        self._lock = threading.RLock()
        self.is_reviewed = "review" in record  # a person saved it
        self._saved = tuple(record.get("review", {}).get("corrections", ()))
        self._used = [each.id for each in read_objects(folder)]
        self._corrections: tuple[Correction, ...] = ()
        self._effects: dict[str, Effect] = {}
        self._undone: list[tuple[Correction, Effect | None]] = []
        self._changes: list[Span] = []  # with each revision, from the first one on
        self._segmentation = request_of(folder)
        self._written = b""  # the file of the corrections as it is known here
        self._read()
        self.size = self.found(0).shape

    @property
    def corrections(self) -> tuple[Correction, ...]:
        """What was corrected, in order."""
        return self._corrections

    @property
    def revision(self) -> int:
        """Grows with every change."""
        return len(self._changes)

    @property
    def is_saved(self) -> bool:
        """Whether the masks on the disk have all corrections."""
        return tuple(each.id for each in self._corrections) == self._saved

    @property
    def can_redo(self) -> bool:
        """Whether something was undone and can be done again."""
        return bool(self._undone)

    def found(self, frame: int) -> UInt8[np.ndarray, "H W"]:
        """Return the ids in a frame as they were found."""
        if not 0 <= frame < self.num_frames:
            raise self._no_frame(frame)
        with self._lock:  # saving replaces the folder as a whole
            for folder in _MASK_FOLDERS:
                if (file := self.folder / folder / f"{frame:05d}.png").exists():
                    return read_ids(file)
        raise StorageError(f"{self.folder} has no mask of frame {frame}: segment the clip again")

    def ids(self, frame: int, before: Correction | None = None) -> UInt8[np.ndarray, "H W"]:
        """Return the ids in a frame after all corrections, or after those before one."""
        with self._lock:
            corrections, effects = self.before(before), dict(self._effects)
        return corrected(self.found(frame), frame, corrections, effects)

    def before(self, done: Correction | None) -> list[Correction]:
        """Return the corrections before one."""
        return list(takewhile(lambda each: each is not done, self._corrections))

    def key_frames(self, outlines: Iterable[Outline]) -> set[int]:
        """Return the frames in which outlines were looked for."""
        effects = dict(self._effects)
        return {at for each in outlines if each.id in effects for at in (each.frame, *effects[each.id].key_frames)}

    def _no_frame(self, frame: int) -> InputError:
        return InputError(f"frame {frame}: {self.name} has frames 0 to {self.num_frames - 1}")

    def changed_since(self, revision: int) -> list[Span]:
        """Return the frames that changed after a revision, span by span."""
        return sorted({span for span in self._changes[revision:] if span != _NO_FRAMES})

    def unsaved(self) -> list[Span]:
        """Return the frames that may look different from the masks on the disk, span by span."""
        saved = len(self._saved)
        if tuple(each.id for each in self._corrections[:saved]) != self._saved:  # something was undone
            return [(0, self.num_frames - 1)]
        spans = (self._span(each, self._effects.get(each.id)) for each in self._corrections[saved:])
        return [span for span in spans if span != _NO_FRAMES]

    def new_object(self) -> int:
        """Return an id that no object ever had."""
        return free_id(self._used, self._corrections)

    def paint(self, done: Painted, mask: Bool[np.ndarray, "H W"]) -> bool:
        """Give the pixels of a mask to an object, in one frame; return False where it has them already."""
        region = Region.of(mask if isinstance(done, Outline) else mask & (self.ids(done.frame) != done.object))
        if region is not None:
            self._do(done, Effect(regions={done.frame: region}, seen=small(self.found(done.frame))))
        return region is not None

    def correct(self, done: Correction) -> None:
        """Correct whole objects, or confirm a frame."""
        if isinstance(done, Part | Confirm) and done.frame >= self.num_frames:
            raise self._no_frame(done.frame)
        self._do(done, None)

    def undo(self) -> bool:
        """Take back the last correction; return whether there was one."""
        with self._lock:
            if not self._corrections:
                return False
            self._require_current()
            *rest, last = self._corrections
            effect = self._effects.pop(last.id, None)
            self._corrections = tuple(rest)
            self._undone.append((last, effect))
            self._write()
            self._effect_file(last).unlink(missing_ok=True)
            self._changes.append(self._span(last, effect))
        return True

    def redo(self) -> bool:
        """Do again what was undone last; return whether there was something."""
        with self._lock:
            if not self._undone:
                return False
            *rest, (done, effect) = self._undone
            self._do(done, effect)
            self._undone = rest
        return True

    def next_unspread(self) -> Painted | None:
        """Return the first correction that was not looked for in other frames yet."""
        with self._lock:
            return next((each for each in to_spread(self._corrections) if not self._effects[each.id].is_spread), None)

    def region(self, done: Painted) -> Bool[np.ndarray, "H W"]:
        """Return the pixels that a person changed; none when that was undone."""
        effect = self._effects.get(done.id)
        return effect.regions[done.frame].mask(self.size) if effect else np.zeros(self.size, bool)

    @property
    def touched(self) -> dict[str, list[int]]:
        """The frames that a person changed, and those that were confirmed."""
        return frames_of(self._corrections)

    def spread(
        self, done: Painted, regions: Mapping[int, Region], *, is_all: bool, key_frames: Iterable[int] = ()
    ) -> bool:
        """Take what a correction changes in other frames; return False when it was undone meanwhile."""
        with self._lock:
            if (effect := self._effects.get(done.id)) is None:
                return False
            confirmed = self.touched["confirmed_frames"]  # also while this was looked for
            regions = {frame: region for frame, region in regions.items() if frame not in confirmed}
            keys = (*effect.key_frames, *key_frames)
            effect = replace(effect, regions={**regions, **effect.regions}, is_spread=is_all, key_frames=keys)
            if is_all:
                location(self._effect_file(done)).write_bytes(effect.pack())
            self._effects[done.id] = effect
            if regions:
                self._changes.append((min(regions), max(regions)))
        return True

    def save(self, on_frame: Callable[[int], None] = lambda done: None) -> None:
        """Write all that ``gwm segment`` writes anew; what was there stays until all of it is written.

        Where nothing was corrected, only the record says from then on that a person found the clip right.
        Raises FootageError or InputError when the footage is not what it was.
        """
        results = ResultFolder(location(self.folder.parent))
        if self.is_saved:
            file = location(self.folder / RESULT_FILE)
            file.write_bytes(
                json.dumps({**json.loads(file.read_bytes()), "review": _record(self._corrections)}, indent=1).encode()
            )
            self.is_reviewed = True
        else:
            self._write_results(results, on_frame)
        refresh_gallery(results)

    def _write_results(self, results: ResultFolder, on_frame: Callable[[int], None]) -> None:
        corrections, effects = self._corrections, dict(self._effects)
        clip = CorrectedClip(
            num_frames=self.num_frames,
            size=self.size,
            ids=lambda frame: corrected(self.found(frame), frame, corrections, effects),
            names=names_of(corrections),
            record=_record(corrections),
        )
        with results.scratch(self.name) as folder:
            write_corrected(self.folder, folder, clip, on_frame)
            found = next(place for name in _MASK_FOLDERS if (place := self.folder / name).exists())
            shutil.copytree(found, folder / FOUND_FOLDER)
            with self._lock:  # from here on nothing is corrected until the new folder is there
                shutil.copy(self.folder / CORRECTIONS_FILE, folder)
                with suppress(FileNotFoundError):
                    shutil.copytree(self.folder / CORRECTIONS_FOLDER, folder / CORRECTIONS_FOLDER)
                results.publish(folder, self.name)
                self._saved, self.is_reviewed = tuple(each.id for each in corrections), True

    def _do(self, done: Correction, effect: Effect | None) -> None:
        with self._lock:
            self._require_current()
            if effect is not None:
                location(self._effect_file(done)).write_bytes(effect.pack())
                self._effects[done.id] = effect
            self._corrections += (done,)
            self._undone = []
            self._write()
            self._changes.append(self._span(done, effect))

    def _span(self, done: Correction, effect: Effect | None) -> Span:
        if effect is not None:
            return min(effect.regions), max(effect.regions)
        return _NO_FRAMES if isinstance(done, Name | Confirm) else (0, self.num_frames - 1)

    def _effect_file(self, done: Correction) -> Path:
        return self.folder / CORRECTIONS_FOLDER / f"{done.id}.npz"

    def _read(self) -> None:
        file = self.folder / CORRECTIONS_FILE
        if not file.exists():
            return
        self._written = file.read_bytes()
        self._corrections, corrected_masks = read_corrections(self._written, str(file))
        for each in self._corrections:
            if isinstance(each, Painted):
                effect = location(self._effect_file(each))
                self._effects[each.id] = Effect.unpack(effect.read_bytes(), effect.uri)
        if corrected_masks != self._segmentation:
            self._repeat()

    def _repeat(self) -> None:
        """Take over what was corrected before the clip was segmented anew; all frames have to be searched again."""
        painted = [each for each in self._corrections if isinstance(each, Painted)]
        found = {each.id: small(self.found(each.frame)) for each in painted}
        known = match_objects((self._effects[name].seen, ids) for name, ids in found.items())
        for each in painted:
            kept = {each.frame, *self.touched["confirmed_frames"]}
            regions = {frame: region for frame, region in self._effects[each.id].regions.items() if frame in kept}
            self._effects[each.id] = Effect(regions=regions, seen=found[each.id])
            location(self._effect_file(each)).write_bytes(self._effects[each.id].pack())
        self._corrections = tuple(
            each.model_copy(update={"merges": each.adds}) if isinstance(each, Outline) else each
            for each in renumbered(self._corrections, known, self._used)
        )
        self._write()

    def _write(self) -> None:
        self._written = corrections_json(self._corrections, self._segmentation)
        location(self.folder / CORRECTIONS_FILE).write_bytes(self._written)

    def _require_current(self) -> None:
        """Raise InputError where another process corrected the clip meanwhile, whose work would be lost."""
        file = self.folder / CORRECTIONS_FILE
        if (file.read_bytes() if file.exists() else b"") != self._written:
            raise InputError(
                f"{self.name} was corrected elsewhere meanwhile: start gwm review again to go on from there"
            )


def _record(corrections: tuple[Correction, ...]) -> dict[str, Any]:
    """Return what ``result.json`` says of a review."""
    return {**frames_of(corrections), "corrections": [each.id for each in corrections]}
