"""Segments the clips of a dataset and stores the results in its masks table.

The input is the stored frames, not the original footage: they are always available, and the masks then match them pixel
for pixel. Each worker writes the mask files of its clips, and the driver commits the finished ones in batches, so
a killed run loses little more than the clips in progress. On a cluster, the workers yield to other jobs.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial

from model.video import presets
from model.video.predictor import FramePrediction
from tasks.base.errors import DatasetError, GwmError, WeightsError
from tasks.base.release import RELEASE
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.masks import (
    ClipMasks,
    MaskMethod,
    WrittenMasks,
    complete_masks,
    mask_folder,
    publish_masks,
    read_objects,
    write_masks,
)
from tasks.dataset.pseudo_labels import label_file
from tasks.dataset.snapshot import ClipKey, DatasetPin, DatasetSnapshot, StoredClip
from tasks.dataset.windows import Window, sample_windows
from tasks.experiment.config import TeacherConfig
from tasks.prediction.clips import predict_clip, stored_clip
from tasks.prediction.pseudo_labels import storing_pseudo_labels
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import ChunkStore, chunk_store, map_items
from tasks.segmentation.runs.warnings import Findings
from tasks.storage.location import location, prove_writable
from tasks.storage.retries import is_transient, with_retries
from tasks.training.data.teachers import TEACHERS, teacher_key

_MAX_TIME_FRACTION = 0.1  # spent on commits, each of which reads the log of the whole table
PUBLISH_SECONDS = 30.0
_HASH_DIGITS = 12
_STORED_NAMES = {
    "default": ("things", ""),
    "default-resting": ("things", " --resting"),
    "quick": ("things", " --quick"),
    "quick-resting": ("things", " --quick --resting"),
    "guided-resting": ("guided", " --resting"),
    "guided-quick": ("guided", " --quick"),
    "guided-quick-resting": ("guided", " --quick --resting"),
    "no-features": ("motion", ""),
    "no-features-quick": ("motion", " --quick"),
}
"""The method names that datasets store, by preset: the name without a model, and the flags that follow any name."""

OnClip = Callable[[StoredClip, int, int], None]
"""Progress callback: the clip that just ended, the number of clips done, and the total."""


@dataclass(kw_only=True)
class SegmentedDataset:
    """The outcome of segmenting a dataset version.

    Attributes:
        num_made: clips segmented by this run.
        num_frames: frames in those clips.
        num_there: clips that already had masks.
        failed: the error message of each clip that could not be segmented, by clip name.
        warnings: why the masks of a clip may be wrong, such as tracks that were filtered out, by clip name.
    """

    uri: str
    version: int
    method: MaskMethod
    num_made: int = 0
    num_frames: int = 0
    num_there: int = 0
    failed: dict[str, str] = field(default_factory=dict)
    warnings: dict[str, str] = field(default_factory=dict)


class MaskCommitter:
    """Commits in a thread every ``interval_seconds``, or more rarely if the table is large. Call ``flush`` last."""

    def __init__(self, dataset_uri: str, interval_seconds: float) -> None:
        self._uri = dataset_uri
        self._interval_seconds = interval_seconds
        self._due = time.monotonic() + interval_seconds
        self._uncommitted: list[WrittenMasks] = []
        self._thread = ThreadPoolExecutor(1, "commit")
        self._running: Future[None] | None = None

    def add(self, masks: WrittenMasks) -> None:
        """Accept the masks of a clip. Raises the error of an earlier commit, whose masks the next one includes."""
        self._uncommitted.append(masks)
        if self._running and not self._running.done():
            return
        self._wait()
        if time.monotonic() >= self._due:
            self._running = self._thread.submit(self._commit)

    def flush(self) -> None:
        """Commit all masks that were added."""
        self._wait()
        self._commit()

    def _wait(self) -> None:
        if running := self._running:
            self._running = None
            running.result()

    def _commit(self) -> None:
        batch = list(self._uncommitted)
        started = time.monotonic()
        with_retries(lambda: publish_masks(self._uri, batch))
        del self._uncommitted[: len(batch)]
        self._due = started + max(self._interval_seconds, (time.monotonic() - started) / _MAX_TIME_FRACTION)


def mask_method(spec: PredictorSpec) -> MaskMethod:
    """Return the method name and version under which the masks of a predictor are stored.

    The name is the model's, followed by the flags that change the result. For the default pipeline it is ``things``, or
    ``motion`` if the objectness prior is off. The version is a prefix of the predictor's digest, after the release for
    the default pipeline and after the registry version for a registered model: ``4+51c0e7d2a9b3``.
    """
    preset = spec.preset.name.removesuffix("-sam2").removesuffix("-subject")
    pipeline, flags = _STORED_NAMES.get(preset, (preset, ""))
    flags += " --subject" if spec.preset.is_for_subject else ""
    flags += " --sam2" if spec.preset.supervised_model else ""
    name = spec.reference or spec.folder or pipeline
    version = spec.digest[:_HASH_DIGITS]
    if spec.folder is None:
        name = pipeline
        version = f"{RELEASE}+{version}"
    elif name.startswith("models:/"):
        name, _, number = name.rpartition("/")
        version = f"{number}+{version}"
    return MaskMethod(name=f"{name}{flags}", version=version)


def plan_masks(
    clips: Iterable[StoredClip], present: Sequence[ClipMasks], method: MaskMethod, *, redo: bool = True
) -> list[StoredClip]:
    """Return the clips to segment, starting with those that have no masks at all.

    With ``redo``, masks by another version of the same method count as outdated.
    """
    with_any = {masks.clip for masks in present}
    done = {masks.clip for masks in present if (masks.method == method if redo else masks.method.name == method.name)}
    return sorted((clip for clip in clips if clip.key not in done), key=lambda clip: clip.key in with_any)


def segment_dataset(
    uri: str,
    spec: PredictorSpec,
    settings: Settings,
    *,
    redo: bool = True,
    on_clip: OnClip = lambda clip, done, total: None,
) -> SegmentedDataset:
    """Segment all clips of a dataset that have no masks by this method. Finished clips are kept if it fails.

    For ``redo``, see ``plan_masks``.

    Raises:
        DatasetError: there is no dataset, or no clip could be segmented.
        WeightsError: the default pipeline needs DINOv2, and its weights are unavailable.
        StorageError: the dataset can not be read or written.
    """
    if spec.folder is None and settings.features == "auto" and spec.preset.name.startswith(presets.NO_FEATURES.name):
        raise WeightsError(
            "the DINOv2 weights for the objectness prior are unavailable, and masks made without it would be coarser: "
            "run this again when they can be downloaded, or set GWM_FEATURES=none to do without"
        )
    snapshot = with_retries(lambda: open_dataset(uri))
    method = mask_method(spec)
    found = SegmentedDataset(uri=snapshot.pin.uri, version=snapshot.pin.version, method=method)
    work = _Work(snapshot.pin, snapshot.clips, spec, found, settings, redo, on_clip)
    with_retries(lambda: _copy_renamed(snapshot, method, redo))
    with_retries(work.do_rest)
    found.num_there = len(snapshot.clips) - found.num_made - len(found.failed)
    if found.failed and not found.num_made + found.num_there:
        reasons = "; ".join(f"{name}: {reason}" for name, reason in found.failed.items())
        raise DatasetError(f"no clip of {uri} could be segmented: {reasons}")
    return found


def _copy_renamed(snapshot: DatasetSnapshot, method: MaskMethod, redo: bool) -> None:
    """Copy the masks that the same predictor made under another name, as before its model's folder was moved."""
    present = complete_masks(snapshot.uri, snapshot.clips)
    same = {masks.clip: masks for masks in present if masks.method.version == method.version}
    clips = [clip for clip in plan_masks(snapshot.clips, present, method, redo=redo) if clip.key in same]
    source = replace(snapshot, masks={clip.key: same[clip.key].of(clip) for clip in clips})
    publish_masks(source.uri, [write_masks(source.uri, clip, method, read_objects(source, clip)) for clip in clips])


def _teacher_windows(spec: PredictorSpec, dataset: DatasetPin) -> tuple[Window, ...]:
    """If the predictor is a teacher, return the whole clips on which the default training would run it again."""
    teacher = TEACHERS.get(spec.preset.name)
    if teacher is None or spec.digest != PredictorSpec(preset=teacher).digest:
        return ()
    sample = sample_windows([open_dataset(dataset.uri, dataset.version)], TeacherConfig().max_frames)
    return tuple(window for window in sample.windows if len(window.frames) == window.clip.num_frames)


def mask_clip(
    dataset: DatasetPin,
    method: MaskMethod,
    loaded: LoadedPredictor,
    clip: StoredClip,
    labelled: Sequence[Window] = (),
    store: ChunkStore | None = None,
) -> tuple[WrittenMasks, str | None]:
    """Segment one clip and write its masks without publishing them; return them with the warning, if there is one.

    Those of the windows ``labelled`` that lie in the clip get its masks as their pseudo-labels.
    """
    # a shared reader would cache every footer
    reader = FrameReader.of_clip(dataset, clip)
    findings = Findings()
    footage = stored_clip(reader, reader.number_of(clip.key))
    chunks = store.chunks(repr(clip.key), loaded.predictor, footage) if store else None
    with closing(predict_clip(loaded.predictor, footage, chunks)) as frames:
        predictions: Iterable[FramePrediction] = (found for _, found in findings.collect(frames))
        if windows := [window for window in labelled if window.clip.key == clip.key]:
            predictions = storing_pseudo_labels(predictions, windows, teacher_key(loaded.spec.preset.name))
        masks = write_masks(dataset.uri, clip, method, (found.ids for found in predictions))
    return masks, findings.warning(loaded.predictor.config.track_filter)


@dataclass
class _Work:
    """Segments the clips that still lack masks, and counts them in ``found`` across retries."""

    dataset: DatasetPin
    clips: Sequence[StoredClip]
    spec: PredictorSpec
    found: SegmentedDataset
    settings: Settings
    redo: bool
    on_clip: OnClip
    _commits: MaskCommitter = field(init=False)
    _left: dict[ClipKey, StoredClip] = field(default_factory=dict)
    _transient: BaseException | None = None

    def __post_init__(self) -> None:
        self._commits = MaskCommitter(self.dataset.uri, PUBLISH_SECONDS)

    def do_rest(self) -> None:
        """Segment all remaining clips. A transient error of one clip is raised after the others have finished."""
        self._commits.flush()
        self._transient = None
        self._plan([clip for clip in self.clips if clip.clip not in self.found.failed])
        if not self._left:
            return
        uri = self.dataset.uri
        prove_writable(mask_folder(uri))  # fail now, not after an hour of work
        windows = _teacher_windows(self.spec, self.dataset)
        whole = {window.clip.key: window for window in windows}
        with chunk_store(location(uri), self.spec, self.settings) as store:
            map_items(
                self.spec,
                list(self._left.values()),
                partial(mask_clip, self.dataset, self.found.method, labelled=windows, store=store),
                self._take,
                self.settings,
                writes={"the dataset": uri},
                is_wanted=partial(self._lacks_masks, whole),
                purpose=f"segment-dataset of {uri}",
                is_background=True,
            )
        self._commits.flush()
        if self._transient:
            raise self._transient

    def _plan(self, clips: Sequence[StoredClip]) -> None:
        present = complete_masks(self.dataset.uri, clips)  # the user may have deleted a damaged file
        self._left = {clip.key: clip for clip in plan_masks(clips, present, self.found.method, redo=self.redo)}

    def _lacks_masks(self, windows: Mapping[ClipKey, Window], clip: StoredClip) -> bool:
        """Return False if a concurrent training has stored the masks, as it does for a clip that is one window."""
        window = windows.get(clip.key)
        if window and clip.key in self._left and label_file(window, teacher_key(self.spec.preset.name)).exists():
            self._plan(list(self._left.values()))
        return clip.key in self._left

    def _take(self, clip: StoredClip, outcome: tuple[WrittenMasks, str | None] | BaseException) -> None:
        found = self.found
        if not isinstance(outcome, BaseException):
            masks, warning = outcome
            if warning:
                found.warnings[clip.clip] = warning
            found.num_made += 1
            found.num_frames += masks.num_frames
            self._commits.add(masks)
        elif is_transient(outcome):
            self._transient = self._transient or outcome
            return
        else:
            found.failed[clip.clip] = str(outcome) if isinstance(outcome, GwmError) else repr(outcome)
        self._left.pop(clip.key, None)
        num_done = found.num_made + len(found.failed)
        self.on_clip(clip, num_done, num_done + len(self._left))
