"""Finds the objects in the clips of a dataset, and keeps them in its table of masks.

Clips are segmented by the frames that the dataset stores: these are always there, whatever became of the footage, and
the masks fit them pixel by pixel. Each process writes the masks of a clip by itself, and a transaction makes what is
finished visible every half minute. So a run that is killed costs little more than the clips it was at work on.
No process holds the list of all clips in its memory.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import chain

from tasks.compute import own_device, usable, use_threads
from tasks.compute.cluster import ray_session, resources
from tasks.compute.pool import PoolResult, run_pool
from tasks.compute.shares import HERE, PoolResources
from tasks.dataset import DatasetPin, StoredClip, list_clips
from tasks.dataset.frames import FrameReader
from tasks.dataset.masks import ClipMasks, MaskMethod, mask_folder, publish_masks, whole_masks, write_masks
from tasks.errors import DatasetError, GwmError, WeightsError
from tasks.release import RELEASE
from tasks.segmentation.masks import build_refiner
from tasks.segmentation.runs import SegmentOptions, StoredClipSegmenter, are_worth_it, build_segmenter, needs_of_clip
from tasks.segmentation.things import ThingsOptions
from tasks.settings import Settings
from tasks.storage import SpooledSet, location, may_pass, patiently, prove_writable, spooled
from tasks.tracking import ModelFiles, load_model, read_description, read_model_files
from tasks.weights.optical_flow import build_estimator

PUBLISH_SECONDS = 30.0
_SHOWN_DIGITS = 12  # of a hash

OnClip = Callable[[StoredClip, int, int], None]
"""Called for every clip that is done, with the number of those that are, and of all."""


@dataclass(frozen=True, kw_only=True)
class SegmentedDataset:
    """What became of the clips of a dataset version.

    num_made: clips that got masks. num_there: clips that had them. failed: why others could not be segmented, by name.
    """

    uri: str
    version: int
    method: MaskMethod
    num_made: int
    num_frames: int
    num_there: int
    failed: dict[str, str] = field(default_factory=dict)


def name_method(options: SegmentOptions, folder: str | None) -> MaskMethod:
    """Return the name under which masks of these options are kept: that of the model, with the options beside it.

    folder: of the model; None for none. Its version is that in the registry, else the start of its weights' SHA-256.
    Without a model it is that of this release, ``things``, or ``motion`` where the features that know things are off.
    """
    knows_things = isinstance(options.fit, ThingsOptions)
    quick = " --quick" if options.crf_max_side and not options.fine else ""
    resting = " --resting" if isinstance(options.fit, ThingsOptions) and options.fit.resting else ""
    name, version = "things" if knows_things else "motion", RELEASE
    if folder is not None:
        name = options.model_reference or folder
        version = str(read_description(location(folder))["weights_sha256"])[:_SHOWN_DIGITS]
        if name.startswith("models:/"):
            name, _, version = name.rpartition("/")
    return MaskMethod(name=f"{name}{quick}{resting}", version=version)


def plan_masks(
    clips: Sequence[StoredClip], present: Iterable[ClipMasks], method: MaskMethod, *, redo: bool = True
) -> Sequence[StoredClip]:
    """Return the clips to segment, those without any masks first.

    redo: also those whose masks are by another version of the method.
    """
    with_any, done = SpooledSet(), SpooledSet()
    for masks in present:
        with_any.add(str(masks.clip))
        if masks.method == method or (not redo and masks.method.name == method.name):
            done.add(str(masks.clip))
    new = (clip for clip in clips if str(clip.key) not in with_any)
    again = (clip for clip in clips if str(clip.key) in with_any and str(clip.key) not in done)
    return spooled(chain(new, again))


def segment_dataset(
    uri: str,
    options: SegmentOptions,
    settings: Settings,
    *,
    folder: str | None = None,
    redo: bool = True,
    on_clip: OnClip = lambda clip, done, total: None,
) -> SegmentedDataset:
    """Find the objects in all clips of a dataset that have no masks by today's method.

    folder: of the model; None takes those that came along. redo: see ``plan_masks``.
    Raises DatasetError where there is no dataset, or when no clip could be segmented, WeightsError where features are
    wanted and can not be had, and StorageError when the dataset can not be read or written. What is finished stays.
    """
    if folder is None and settings.features == "auto" and not isinstance(options.fit, ThingsOptions):
        raise WeightsError(
            "the features by which things are known can not be had now, and the masks of a dataset shall not be "
            "coarser for it: run this again when they can, or set GWM_FEATURES=none to do without them"
        )
    (dataset, clips), method = patiently(lambda: list_clips(uri)), name_method(options, folder)
    job = MaskJob(dataset=dataset, method=method, options=options, model=read_model_files(folder))
    work = _Work(clips=clips, job=job, settings=settings, redo=redo, on_clip=on_clip)
    patiently(work.do_rest)
    num_there = len(clips) - work.num_made - len(work.failed)
    if work.failed and not work.num_made + num_there:
        reasons = "; ".join(f"{name}: {reason}" for name, reason in work.failed.items())
        raise DatasetError(f"no clip of {uri} could be segmented: {reasons}")
    return SegmentedDataset(
        uri=dataset.uri,
        version=dataset.version,
        method=method,
        num_made=work.num_made,
        num_frames=work.num_frames,
        num_there=num_there,
        failed=work.failed,
    )


@dataclass(frozen=True, kw_only=True)
class MaskJob:
    """What a process needs to know before its first clip."""

    dataset: DatasetPin
    method: MaskMethod
    options: SegmentOptions
    model: ModelFiles


class MaskWorker:
    """One of the processes."""

    def __init__(self, job: MaskJob, shares: PoolResources) -> None:
        if shares.num_actors:  # else this process has its own
            use_threads(shares.num_threads)
        options, device = job.options, usable(shares.device)
        model = load_model(job.model, device=device)
        self._job = job
        self._segmenter = partial(
            StoredClipSegmenter,
            segmenter=build_segmenter(model, build_estimator(options.estimator, device=device), options, device),
            refiner=build_refiner(options.crf, max_side=options.crf_max_side),
            options=options,
        )

    def run(self, clip: StoredClip) -> ClipMasks:
        """Segment one clip and write its masks, which are not published yet."""
        reader = FrameReader.of_clip(self._job.dataset, clip)  # one for all would keep the footer of every shard
        return write_masks(self._job.dataset.uri, clip, self._job.method, self._segmenter(reader=reader).segment(clip))


@dataclass(kw_only=True)
class _Work:
    """Segments what has no masks yet, and counts what is done, over several attempts."""

    clips: Sequence[StoredClip]
    job: MaskJob
    settings: Settings
    redo: bool
    on_clip: OnClip
    num_made: int = 0
    num_frames: int = 0
    failed: dict[str, str] = field(default_factory=dict)
    _finished: list[ClipMasks] = field(default_factory=list)
    _published_at: float = field(default_factory=time.monotonic)

    def do_rest(self) -> None:
        """Segment all clips that are left. Raises an error that may pass when the others are done."""
        self._publish()
        uri = self.job.dataset.uri
        whole = whole_masks(uri)  # somebody may have removed a damaged file
        left = plan_masks(self.clips, whole, self.job.method, redo=self.redo)
        left = spooled(clip for clip in left if clip.clip not in self.failed) if self.failed else left
        total = self.num_made + len(self.failed) + len(left)
        passing: list[BaseException] = []

        def take(result: PoolResult[StoredClip]) -> None:
            error = result.error
            if result.status == "done":
                self._finish(result.value)
            elif result.status == "raised" and error is not None and may_pass(error):
                passing[:] = passing or [error]
                return
            elif result.status == "died":
                self.failed[result.item.clip] = f"its process died {result.attempts} times, as where memory runs out"
            else:
                self.failed[result.item.clip] = str(error) if isinstance(error, GwmError) else repr(error)
            self.on_clip(result.item, self.num_made + len(self.failed), total)

        if left:
            prove_writable(mask_folder(uri))  # not after an hour of work
            self._segment(left, take)
        self._publish()
        if passing:
            raise passing[0]

    def _finish(self, masks: ClipMasks) -> None:
        self._finished.append(masks)
        self.num_made += 1
        self.num_frames += masks.num_frames
        if time.monotonic() - self._published_at > PUBLISH_SECONDS:
            self._publish()

    def _publish(self) -> None:
        patiently(lambda: publish_masks(self.job.dataset.uri, self._finished))
        self._finished, self._published_at = [], time.monotonic()

    def _segment(self, clips: Sequence[StoredClip], take: Callable[[PoolResult[StoredClip]], None]) -> None:
        """Segment clips in as many processes as are worth it."""
        needs = needs_of_clip(self.job.options.estimator)
        if are_worth_it(len(clips), needs, self.settings):
            with ray_session(self.settings):
                shares = resources(needs, len(clips), self.settings)
                run_pool(MaskWorker, (self.job, shares), clips, resources=shares, on_result=take)
            return
        here = replace(HERE, num_gpus=own_device(self.settings) == "cuda")
        run_pool(MaskWorker, (self.job, here), clips, resources=here, on_result=take)
