"""One clip under review: its predicted masks, its corrections with undo and redo, and saving.

Each correction is written to disk before its request is answered; the mask files change only when the clip is saved.
The class is thread-safe: one thread serves the user while others propagate edits and measure masks.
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

from model.masks import Ids, Mask, PackedRegion
from tasks.credentials import conceal
from tasks.errors import InputError, StorageError
from tasks.review.corrections._corrections import (
    Confirm,
    Correction,
    Name,
    PixelEdit,
    Prompt,
    Split,
    apply_corrections,
    corrections_json,
    edited_frames,
    edits_to_propagate,
    object_names,
    read_corrections,
    unused_id,
)
from tasks.review.corrections._effect import Effect
from tasks.review.corrections._match_ids import match_objects, remap_ids
from tasks.segmentation import (
    CORRECTIONS_FILE,
    CORRECTIONS_FOLDER,
    RESULT_FILE,
    CorrectedClip,
    ResultFolder,
    cache_key_of,
    refresh_gallery,
    write_corrected,
)
from tasks.segmentation.measures import small
from tasks.segmentation.objects import read_ids, read_objects
from tasks.storage import location

_PREDICTED_FOLDER = "found"  # keeps the predicted id maps once corrected ones have replaced them
_MASK_FOLDERS = (_PREDICTED_FOLDER, "objects", "masks")  # the first that exists is used; old releases wrote only masks
_NO_FRAMES = (0, -1)

Span = tuple[int, int]
"""First and last frame of a range, inclusive."""


class ClipReview:
    """The result folder of one clip and its corrections. Raises InputError if the corrections cannot be read."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.name = folder.name
        record = json.loads((folder / RESULT_FILE).read_bytes())
        self.num_frames = int(record["num_frames"])
        self.source = conceal(str(record["source"]))
        self._lock = threading.RLock()
        self.is_reviewed = "review" in record  # saved at least once, with or without corrections
        self._saved_ids = tuple(record.get("review", {}).get("corrections", ()))
        self._lifetimes = {each.id: (each.first_frame, each.last_frame) for each in read_objects(folder)}
        self._predicted_objects = list(self._lifetimes)
        if (folder / _PREDICTED_FOLDER).exists():  # result.json describes the corrected objects, not the predicted ones
            self._lifetimes = {}
        self.corrections: tuple[Correction, ...] = ()
        self._effects: dict[str, Effect] = {}
        self._undone: list[tuple[Correction, Effect | None]] = []
        self._changes: list[Span] = []  # the frames that each revision changed
        self._segmentation = cache_key_of(folder)
        self._file_content = b""  # corrections.json as last read or written, to detect other writers
        self._read()
        self.size = self.predicted_ids(0).shape

    @property
    def revision(self) -> int:
        """A counter that increases with every change."""
        return len(self._changes)

    @property
    def is_saved(self) -> bool:
        """Whether the mask files include exactly the current corrections."""
        return tuple(each.id for each in self.corrections) == self._saved_ids

    @property
    def last_undone(self) -> Correction | None:
        """The correction that ``redo`` would restore."""
        with self._lock:
            return self._undone[-1][0] if self._undone else None

    @property
    def locked_frames(self) -> list[int]:
        """The frames that the user has locked."""
        return edited_frames(self.corrections)["confirmed_frames"]

    def predicted_ids(self, frame: int) -> Ids:
        """Return the id map of a frame without any corrections."""
        self._require_frame(frame)
        with self._lock:  # saving replaces the whole folder
            for folder in _MASK_FOLDERS:
                if (file := self.folder / folder / f"{frame:05d}.png").exists():
                    return read_ids(file)
        raise StorageError(f"{self.folder} has no mask of frame {frame}: segment the clip again")

    def ids(self, frame: int, before: Correction | None = None) -> Ids:
        """Return the id map of a frame with all corrections, or only with those that precede ``before``."""
        with self._lock:
            corrections = self.before(before)
            effects = dict(self._effects)
        return apply_corrections(self.predicted_ids(frame), frame, corrections, effects)

    def before(self, correction: Correction | None) -> list[Correction]:
        """Return the corrections that precede the given one."""
        return list(takewhile(lambda each: each is not correction, self.corrections))

    def keyframes(self, prompts: Iterable[Prompt]) -> set[int]:
        """Return the frames that SAM 2 has segmented for these prompts."""
        effects = dict(self._effects)
        return {at for each in prompts if each.id in effects for at in (each.frame, *effects[each.id].keyframes)}

    def changed_since(self, revision: int) -> list[Span]:
        """Return the frame ranges that changed after a revision."""
        return sorted({span for span in self._changes[revision:] if span != _NO_FRAMES})

    def unsaved_spans(self) -> list[Span]:
        """Return the frame ranges that may differ from the mask files."""
        num_saved = len(self._saved_ids)
        if tuple(each.id for each in self.corrections[:num_saved]) != self._saved_ids:  # a saved one was undone
            return [(0, self.num_frames - 1)]
        spans = (self._span(each, self._effects.get(each.id)) for each in self.corrections[num_saved:])
        return [span for span in spans if span != _NO_FRAMES]

    def new_object(self) -> int:
        """Return an object id that was never used in this clip."""
        return unused_id(self._predicted_objects, self.corrections)

    def paint(self, edit: PixelEdit, mask: Mask) -> bool:
        """Record a click or a stroke with its mask in the edited frame; return False if it changes nothing."""
        region = PackedRegion.of(mask if isinstance(edit, Prompt) else mask & (self.ids(edit.frame) != edit.object))
        if region is not None:
            predicted = small(self.predicted_ids(edit.frame))
            self._append(edit, Effect(regions={edit.frame: region}, predicted_ids=predicted))
        return region is not None

    def correct(self, correction: Correction) -> None:
        """Record a correction that has no mask: name, merge, split, delete or lock."""
        if isinstance(correction, Split | Confirm):
            self._require_frame(correction.frame)
        self._append(correction, None)

    def undo(self) -> bool:
        """Undo the last correction; return whether there was one."""
        with self._lock:
            if not self.corrections:
                return False
            self._require_no_other_writer()
            *rest, last = self.corrections
            effect = self._effects.pop(last.id, None)
            self.corrections = tuple(rest)
            self._undone.append((last, effect))
            self._write()
            self._effect_file(last).unlink(missing_ok=True)
            self._changes.append(self._span(last, effect))
        return True

    def redo(self) -> bool:
        """Restore the correction that was undone last; return whether there was one."""
        with self._lock:
            if not self._undone:
                return False
            *rest, (correction, effect) = self._undone
            self._append(correction, effect)
            self._undone = rest
        return True

    def next_to_propagate(self) -> PixelEdit | None:
        """Return the first edit whose propagation has not finished."""
        with self._lock:
            edits = edits_to_propagate(self.corrections)
            return next((each for each in edits if not self._effects[each.id].is_propagated), None)

    def edit_mask(self, edit: PixelEdit) -> Mask:
        """Return the mask of an edit in its own frame; empty if the edit was undone."""
        effect = self._effects.get(edit.id)
        return effect.regions[edit.frame].mask(self.size) if effect else np.zeros(self.size, bool)

    def add_propagated(
        self, edit: PixelEdit, regions: Mapping[int, PackedRegion], *, is_complete: bool, keyframes: Iterable[int] = ()
    ) -> bool:
        """Record an edit's masks in other frames; return False if it was undone in the meantime."""
        with self._lock:
            if (effect := self._effects.get(edit.id)) is None:
                return False
            locked = self.locked_frames  # includes frames locked while the edit was propagating
            regions = {frame: region for frame, region in regions.items() if frame not in locked}
            keys = (*effect.keyframes, *keyframes)
            effect = replace(effect, regions={**regions, **effect.regions}, is_propagated=is_complete, keyframes=keys)
            if is_complete:
                location(self._effect_file(edit)).write_bytes(effect.pack())
            self._effects[edit.id] = effect
            if regions:
                self._changes.append((min(regions), max(regions)))
        return True

    def save(self, on_frame: Callable[[int], None] = lambda count: None) -> None:
        """Rewrite all outputs of ``gwm segment`` with the corrections; the old ones stay until the new are complete.

        Without new corrections, only ``result.json`` changes, to record that the clip was reviewed.

        Raises:
            FootageError, InputError: If the footage is missing or has changed.
        """
        results = ResultFolder(location(self.folder.parent))
        if self.is_saved:
            file = location(self.folder / RESULT_FILE)
            record = {**json.loads(file.read_bytes()), "review": _review_record(self.corrections)}
            file.write_bytes(json.dumps(record, indent=1).encode())
            self.is_reviewed = True
        else:
            self._write_results(results, on_frame)
        refresh_gallery(results)

    def _write_results(self, results: ResultFolder, on_frame: Callable[[int], None]) -> None:
        corrections = self.corrections
        effects = dict(self._effects)
        clip = CorrectedClip(
            num_frames=self.num_frames,
            size=self.size,
            ids=lambda frame: apply_corrections(self.predicted_ids(frame), frame, corrections, effects),
            names=object_names(corrections),
            record=_review_record(corrections),
        )
        with results.scratch(self.name) as folder:
            write_corrected(self.folder, folder, clip, on_frame)
            predicted = next(path for name in _MASK_FOLDERS if (path := self.folder / name).exists())
            shutil.copytree(predicted, folder / _PREDICTED_FOLDER)
            with self._lock:  # no correction may arrive between this copy and the swap of the folders
                shutil.copy(self.folder / CORRECTIONS_FILE, folder)
                with suppress(FileNotFoundError):
                    shutil.copytree(self.folder / CORRECTIONS_FOLDER, folder / CORRECTIONS_FOLDER)
                results.publish(folder, self.name)
                self._saved_ids = tuple(each.id for each in corrections)
                self.is_reviewed = True

    def _append(self, correction: Correction, effect: Effect | None) -> None:
        with self._lock:
            self._require_no_other_writer()
            if effect is not None:
                location(self._effect_file(correction)).write_bytes(effect.pack())
                self._effects[correction.id] = effect
            self.corrections += (correction,)
            self._undone = []
            self._write()
            self._changes.append(self._span(correction, effect))

    def _span(self, correction: Correction, effect: Effect | None) -> Span:
        if effect is not None:
            return min(effect.regions), max(effect.regions)
        if isinstance(correction, Name | Confirm):
            return _NO_FRAMES
        extended = {
            each.object if isinstance(each, PixelEdit) else getattr(each, "into", 0) for each in self.corrections
        }
        whole_clip = (0, self.num_frames - 1)
        return whole_clip if correction.object in extended else self._lifetimes.get(correction.object, whole_clip)

    def _effect_file(self, correction: Correction) -> Path:
        return self.folder / CORRECTIONS_FOLDER / f"{correction.id}.npz"

    def _read(self) -> None:
        file = self.folder / CORRECTIONS_FILE
        if not file.exists():
            return
        self._file_content = file.read_bytes()
        self.corrections, segmentation = read_corrections(self._file_content, str(file))
        for each in self.corrections:
            if isinstance(each, PixelEdit):
                effect = location(self._effect_file(each))
                self._effects[each.id] = Effect.unpack(effect.read_bytes(), effect.uri)
        if segmentation != self._segmentation:
            self._replay()

    def _replay(self) -> None:
        """Transfer the corrections to a new segmentation of the clip; every edit then has to be propagated again."""
        edits = [each for each in self.corrections if isinstance(each, PixelEdit)]
        predicted = {each.id: small(self.predicted_ids(each.frame)) for each in edits}
        matches = match_objects((self._effects[edit_id].predicted_ids, ids) for edit_id, ids in predicted.items())
        for each in edits:
            kept = {each.frame, *self.locked_frames}
            regions = {frame: region for frame, region in self._effects[each.id].regions.items() if frame in kept}
            self._effects[each.id] = Effect(regions=regions, predicted_ids=predicted[each.id])
            location(self._effect_file(each)).write_bytes(self._effects[each.id].pack())
        self.corrections = tuple(
            each.model_copy(update={"merges": each.adds}) if isinstance(each, Prompt) else each
            for each in remap_ids(self.corrections, matches, self._predicted_objects)
        )
        self._write()

    def _write(self) -> None:
        self._file_content = corrections_json(self.corrections, self._segmentation)
        location(self.folder / CORRECTIONS_FILE).write_bytes(self._file_content)

    def _require_frame(self, frame: int) -> None:
        if not 0 <= frame < self.num_frames:
            raise InputError(f"frame {frame}: {self.name} has frames 0 to {self.num_frames - 1}")

    def _require_no_other_writer(self) -> None:
        """Raise InputError if another process has changed the corrections, since writing would discard its work."""
        file = self.folder / CORRECTIONS_FILE
        if (file.read_bytes() if file.exists() else b"") != self._file_content:
            raise InputError(f"{self.name} was corrected by another process: restart gwm review to load its changes")


def _review_record(corrections: tuple[Correction, ...]) -> dict[str, Any]:
    """Return the ``review`` field of ``result.json``."""
    return {**edited_frames(corrections), "corrections": [each.id for each in corrections]}
