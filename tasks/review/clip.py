"""One clip under review: its predicted masks, its corrections with undo and redo, and saving.

Each correction is written to disk before its request is answered; the mask files change only when the clip is saved.
The class is thread-safe: one thread serves the user while others propagate edits and measure masks.
"""

from __future__ import annotations

import json
import shutil
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import takewhile
from pathlib import Path

import numpy as np

from model.masks.regions import PackedRegion
from model.masks.shapes import Ids, Mask
from tasks.base.credentials import conceal
from tasks.base.documents import read_document
from tasks.base.errors import InputError, StorageError
from tasks.base.local_paths import restore_path
from tasks.review.corrections import (
    MAX_FILE_BYTES,
    Confirm,
    Correction,
    Effect,
    Join,
    Name,
    PixelEdit,
    Prompt,
    Split,
    apply_corrections,
    corrections_json,
    edited_frames,
    edits_to_propagate,
    named_ids,
    object_names,
    read_corrections,
    removed_objects,
    review_record,
    unused_id,
    with_split_parts,
)
from tasks.review.predicted import (
    PREDICTED_FOLDER,
    UncorrectedObjects,
    match_objects,
    pack_id_maps,
    remap_ids,
    unpack_id_maps,
)
from tasks.segmentation.objects import read_ids, small
from tasks.segmentation.results.corrected import CorrectedClip, write_corrected
from tasks.segmentation.results.finished import read_any_summary
from tasks.segmentation.results.gallery import refresh_gallery
from tasks.segmentation.results.result_folder import CORRECTIONS_FILE, CORRECTIONS_FOLDER, RESULT_FILE, ResultFolder
from tasks.segmentation.upgrade import label_folder
from tasks.storage.location import location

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
        self.source = conceal(restore_path(str(record["source"])))
        self.is_retimed = bool(record.get("assumed_frame_rate"))  # the footage itself has other timestamps
        self._lock = threading.RLock()
        self.is_reviewed = "review" in record  # saved with corrections, or marked as needing none
        self._saved_ids = tuple(record.get("review", {}).get("corrections", ()))
        self._prediction = UncorrectedObjects.read(folder)
        self._lifetimes = {each.id: (each.first_frame, each.last_frame) for each in self._prediction.objects}
        self.corrections: tuple[Correction, ...] = ()
        self._effects: dict[str, Effect] = {}
        self._undone: list[tuple[Correction, Effect | None]] = []
        self._changes: list[Span] = []  # the frames that each revision changed
        self._segmentation = read_any_summary(folder)[0]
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
            if (file := self._predicted_folder() / f"{frame:05d}.png").exists():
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
        return unused_id(list(self._lifetimes), self.corrections)

    def paint(self, edit: PixelEdit, mask: Mask) -> bool:
        """Record a click or a stroke with its mask in the edited frame; return False if it changes nothing."""
        region = PackedRegion.of(mask if isinstance(edit, Prompt) else mask & (self.ids(edit.frame) != edit.object))
        if region is not None:
            predicted = small(self.predicted_ids(edit.frame))
            self._append(edit, Effect(regions={edit.frame: region}, predicted_ids=predicted))
        return region is not None

    def correct(self, correction: Correction) -> bool:
        """Record a name, merge, split, deletion or lock; return False if it changes nothing.

        Raises:
            InputError: If the clip has no such frame or object.
        """
        if isinstance(correction, Split | Confirm):
            self._require_frame(correction.frame)
        with self._lock:
            self._require_objects(named_ids(correction)[: 1 if isinstance(correction, Split) else 2])
            if not self._changes_nothing(correction):
                self._append(correction, None)
                return True
        return False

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

        A clip that is saved with corrections counts as reviewed. Once all are undone, saving restores the prediction.

        Raises:
            FootageError, InputError: If the footage is missing or has changed.
        """
        if self.is_saved:
            return
        results = ResultFolder(location(self.folder.parent))
        self._write_results(results, on_frame)
        refresh_gallery(results)

    def mark_reviewed(self, *, is_reviewed: bool) -> None:
        """Record that a clip needs no correction, or withdraw that. Raises InputError if it has corrections."""
        with self._lock:
            if self.corrections or not self.is_saved:
                raise InputError("this clip has corrections: save it, which also marks it as reviewed")
            file = location(self.folder / RESULT_FILE)
            record = {**json.loads(file.read_bytes()), "review": review_record(())}
            if not is_reviewed:
                del record["review"]
            file.write_bytes(json.dumps(record, indent=1).encode())
            self.is_reviewed = is_reviewed
        refresh_gallery(ResultFolder(location(self.folder.parent)))

    def kinds(self, corrections: Sequence[Correction]) -> dict[int, tuple[str, float]]:
        """Return the kinds that the model has given, with its confidence in them."""
        kinds = {each.id: (each.kind, each.kind_confidence or 0.0) for each in self._prediction.objects if each.kind}
        return with_split_parts(kinds, corrections)

    def _write_results(self, results: ResultFolder, on_frame: Callable[[int], None]) -> None:
        with self._lock:
            corrections = self.corrections
            effects = dict(self._effects)
        prediction = self._prediction
        clip = CorrectedClip(
            num_frames=self.num_frames,
            size=self.size,
            ids=lambda frame: apply_corrections(self.predicted_ids(frame), frame, corrections, effects),
            names=object_names(corrections),
            confidence=with_split_parts({each.id: each.confidence for each in prediction.objects}, corrections),
            kinds=self.kinds(corrections),
            record=review_record(corrections) if corrections else None,
            doubt=None if corrections else prediction.doubt,
        )
        with results.scratch(self.name) as folder:
            write_corrected(self.folder, folder, clip, on_frame)
            if corrections:
                shutil.copytree(self._predicted_folder(), folder / PREDICTED_FOLDER)
                prediction.write(folder)
            with self._lock:  # no correction may arrive between this copy and the swap of the folders
                results.keep_corrections(self.name, folder)
                results.publish(folder, self.name)
                self._saved_ids = tuple(each.id for each in corrections)
                self.is_reviewed = bool(corrections)

    def _append(self, correction: Correction, effect: Effect | None) -> None:
        with self._lock:
            self._require_no_other_writer()
            if effect is not None:
                location(self._effect_file(correction)).write_bytes(effect.pack())
                self._effects[correction.id] = effect
            else:
                self._store_id_maps(correction)
            self.corrections += (correction,)
            self._undone = []
            self._write()
            self._changes.append(self._span(correction, effect))

    def _store_id_maps(self, correction: Correction) -> None:
        """Store where the objects of a correction were predicted, to recognise them in a new segmentation."""
        lifetimes = (self._lifetimes[each] for each in named_ids(correction) if each in self._lifetimes)
        frames = {frame for first, last in lifetimes for frame in (first, (first + last) // 2, last)}
        file = location(self._effect_file(correction))
        if frames:
            file.write_bytes(pack_id_maps({frame: small(self.predicted_ids(frame)) for frame in sorted(frames)}))
        else:
            file.delete()

    def _changes_nothing(self, correction: Correction) -> bool:
        match correction:
            case Name():
                return object_names(self.corrections).get(correction.object, "") == correction.name.strip()
            case Confirm():
                return correction.frame in self.locked_frames
            case Join():
                return correction.object == correction.into
        return False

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

    def _predicted_folder(self) -> Path:
        kept = self.folder / PREDICTED_FOLDER
        return kept if kept.exists() else label_folder(self.folder)

    def _effect_file(self, correction: Correction) -> Path:
        return self.folder / CORRECTIONS_FOLDER / f"{correction.id}.npz"

    def _read(self) -> None:
        file = self.folder / CORRECTIONS_FILE
        if not file.exists():
            return
        self._file_content = read_document(location(file), MAX_FILE_BYTES).encode()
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
        before = {each.frame: self._effects[each.id].predicted_ids for each in edits}
        for each in self.corrections:
            if not isinstance(each, PixelEdit) and (file := self._effect_file(each)).exists():
                before |= {at: ids for at, ids in unpack_id_maps(file.read_bytes()).items() if at < self.num_frames}
        predicted = {frame: small(self.predicted_ids(frame)) for frame in before}
        matches = match_objects((before[frame], ids) for frame, ids in predicted.items())
        for each in edits:
            kept = {each.frame, *self.locked_frames}
            regions = {frame: region for frame, region in self._effects[each.id].regions.items() if frame in kept}
            self._effects[each.id] = Effect(regions=regions, predicted_ids=predicted[each.frame])
            location(self._effect_file(each)).write_bytes(self._effects[each.id].pack())
        self.corrections = tuple(
            each.model_copy(update={"merges": each.adds}) if isinstance(each, Prompt) else each
            for each in remap_ids(self.corrections, matches, self._lifetimes)
        )
        self._write()
        for each in self.corrections:
            if not isinstance(each, PixelEdit):
                self._store_id_maps(each)

    def _write(self) -> None:
        file = location(self.folder / CORRECTIONS_FILE)
        if self.corrections:
            content = corrections_json(self.corrections, self._segmentation)
            file.write_bytes(content)
        else:  # a clip with this file counts as corrected when it is segmented again
            content = b""
            file.delete()
        self._file_content = content

    def _require_objects(self, ids: Iterable[int]) -> None:
        known = {*self._lifetimes, *(number for each in self.corrections for number in named_ids(each))}
        if absent := set(ids) - (known - removed_objects(self.corrections)):
            raise InputError(f"object {min(absent)} does not exist, or no longer: choose one from the timeline")

    def _require_frame(self, frame: int) -> None:
        if not 0 <= frame < self.num_frames:
            raise InputError(f"frame {frame}: {self.name} has frames 0 to {self.num_frames - 1}")

    def _require_no_other_writer(self) -> None:
        """Raise InputError if another process has changed the corrections, since writing would discard its work."""
        file = self.folder / CORRECTIONS_FILE
        if (read_document(location(file), MAX_FILE_BYTES).encode() if file.exists() else b"") != self._file_content:
            raise InputError(f"{self.name} was corrected by another process: restart gwm review to load its changes")
