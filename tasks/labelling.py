"""Computes what a training reads besides its dataset: the pseudo-labels of its teacher and head, and the keyframes.

One Ray task handles one window, and only windows that lack something are handed out.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Container, Iterator, Sequence
from contextlib import closing, nullcontext, suppress
from dataclasses import replace
from functools import partial
from itertools import compress
from typing import NamedTuple

import torch
from jaxtyping import Float
from torch import Tensor

from model.images import resize_flow, similar_size
from model.masks.soft import WHOLE_FRAME, crop_mask, roi_slices
from model.networks.dino_segmenter import DinoSegmenter, FrozenTokens, resize_input
from model.threads import mapped
from model.types import FramePair
from model.video import presets
from model.video.cues.trained import rois_around
from model.video.predictor import FRAME_RATE, FramePrediction, VideoPredictor
from model.video.presets import PredictorConfig
from tasks.base.errors import DatasetError, StorageError, WeightsError
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.base.text import plural
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.keyframes import (
    View,
    cached_files,
    evict,
    is_intact,
    read_keyframe,
    renew_lease,
    training_views,
    without_leased,
    write_view,
)
from tasks.dataset.masks import WrittenMasks, complete_masks
from tasks.dataset.pseudo_labels import has_pseudo_labels, label_file, read_pseudo_labels
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import Window, WindowSample, count_frames
from tasks.experiment.config import ExperimentConfig
from tasks.footage.frames import Frame
from tasks.prediction.clips import predict_clip, stored_clip
from tasks.prediction.networks import choose_preset, preset_of_model
from tasks.prediction.pseudo_labels import sharing_measurements, storing_pseudo_labels, window_changes
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import WorkerDiedError, map_items
from tasks.promotion.compare import windows_to_measure
from tasks.registry.model_files import read_model_files
from tasks.segmentation.dataset import PUBLISH_SECONDS, MaskCommitter, mask_clip, mask_method
from tasks.storage.location import prove_writable
from tasks.storage.retries import with_retries
from tasks.training.data.selection import shows_motion
from tasks.training.data.teachers import HEAD_PREFIX, TEACHERS, head_key, teacher_files, teacher_key
from tasks.training.driver.train import with_weight_hashes
from tasks.training.plans import TrainingPlan, plan_training
from tasks.weights.features import fetch_backbone

logger = logging.getLogger(__name__)

_VIEW_SIZE = (128, 224)  # of a view of 16:9
_NUM_READERS = 4

_BUDGET = 0.1  # of teacher.max_frames; a head changes every night, so its labels are not reused
_MAX_FOUND = 0.5  # of the frames of a window


def predict_window(predictor: VideoPredictor, window: Window) -> Iterator[tuple[Frame, FramePrediction]]:
    """Yield each frame of a window with its prediction, as ``gwm segment`` would make it for these frames alone."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    with closing(predict_clip(predictor, stored_clip(reader, 0, window.frames))) as predictions:
        yield from predictions


def teacher_spec(name: str, settings: Settings) -> PredictorSpec:
    """Return the predictor of a preset or of a trained teacher."""
    if name in TEACHERS:
        return PredictorSpec(preset=teacher_preset(name))
    files = teacher_files(name, settings)
    return PredictorSpec(preset=preset_of_model(files.experiment), files=files, names_kinds=False)


def teacher_preset(name: str) -> PredictorConfig:
    """Return the preset of a teacher, after downloading the weights that it needs."""
    if not TEACHERS[name].pipeline.uses_objectness:
        return TEACHERS[name]
    preset = choose_preset(
        quick=name == presets.QUICK.name, subject=name == presets.SUBJECT.name, sam2=name.endswith("-sam2")
    )
    if preset.name != name:
        raise WeightsError(
            f"the teacher {name} needs DINOv2, which is unavailable or switched off by GWM_FEATURES=none: train when "
            "it can be downloaded, or accept coarser masks with --set teacher.preset=no-features"
        )
    return preset


def is_teacher_available(experiment: ExperimentConfig) -> bool:
    """Return whether the weights of a training's teacher are here or can be downloaded."""
    try:
        if (teacher := plan_training(experiment).teacher) in TEACHERS:
            teacher_preset(teacher)
    except WeightsError:
        return False
    return True


class _Missing(NamedTuple):
    window: Window
    needs_labels: bool
    views: list[View]
    is_compared: bool = False
    """Whether the promotion gate will segment the same frames."""
    needs_masks: bool = False


_Masks = tuple[WrittenMasks, str | None]
"""The uncommitted masks of a clip, and the warning about them."""


def label_datasets(
    experiment: ExperimentConfig,
    datasets: Sequence[DatasetPin],
    settings: Settings,
    on_progress: OnProgress = no_progress,
    sample: WindowSample | None = None,
) -> int:
    """Compute the pseudo-labels and keyframes that a training still lacks; return the number of frames labelled.

    Finished work is kept if the call fails or is killed. Of the cached keyframes that no training has leased, as
    many are kept as the budget holds. ``sample`` has the windows, if they were chosen already.

    Raises:
        WeightsError: if the teacher's weights are unavailable.
        StorageError: if a dataset can not be written.
        DatasetError: if a window can not be segmented, after all others were.
    """
    plan = plan_training(with_weight_hashes(experiment, settings), sample)
    if plan.teacher is None:
        return 0
    sample = plan.windows(datasets)
    teacher = teacher_key(plan.teacher)
    producer = plan.producer
    views = dict[str, list[View]]()
    if producer:
        renew_lease(sample.training, producer)
        cached = {pin.uri: cached_files(pin.uri) for pin in datasets}
        needed = {each.file(producer).uri for window in sample.training for each in training_views(window)}
        stored = [file for files in cached.values() for uri, file in files.items() if uri in needed]
        present = {file.uri for file in compress(stored, mapped(is_intact, stored, _NUM_READERS))}
        for window in sample.training:
            views[window.key] = [each for each in training_views(window) if each.file(producer).uri not in present]
        unleased = (file for uri, files in cached.items() for file in without_leased(files.values(), uri))
        unused = (file for file in unleased if file.uri not in needed)
        evict(unused, num_kept=plan.max_frames // 4)  # two views of every eighth frame
    unlabelled = {window.key for window in _unlabelled(sample.windows, teacher)}
    wanted = [_Missing(window, window.key in unlabelled, views.get(window.key, [])) for window in sample.windows]
    if missing := [each for each in wanted if each.needs_labels or each.views]:
        prove_writable(label_file(missing[0].window, teacher).parent)
        compared = windows_to_measure(plan, datasets)
        missing = [each._replace(is_compared=each.window.key in compared) for each in missing]
        work = _Work(teacher, producer or "", plan.experiment.method.frozen_tokens)
        missing = _with_masks(missing) if plan.teacher in TEACHERS and not experiment.is_for_subject else missing
        _compute(missing, teacher_spec(plan.teacher, settings), work, settings, on_progress)
    return count_frames(each.window for each in missing if each.needs_labels)


def label_windows(
    windows: Sequence[Window],
    spec: PredictorSpec,
    key: str,
    compared: Container[str],
    settings: Settings,
    on_progress: OnProgress,
) -> None:
    """Store a predictor's pseudo-labels where they are missing. The ``compared`` windows share measurements."""
    unlabelled = _unlabelled(windows, key)
    if missing := [_Missing(window, True, [], is_compared=window.key in compared) for window in unlabelled]:
        _compute(missing, spec, _Work(key, "", None), settings, on_progress)


def _unlabelled(windows: Sequence[Window], teacher: str) -> list[Window]:
    found = mapped(partial(has_pseudo_labels, teacher=teacher), windows, _NUM_READERS)
    return [window for window, is_labelled in zip(windows, found, strict=True) if not is_labelled]


def describe_sample(plan: TrainingPlan, datasets: Sequence[DatasetPin]) -> str:
    """Return how much of the footage a training with a teacher uses, for the log."""
    sample = plan.windows(datasets)
    total = sum(open_dataset(pin.uri, pin.version).num_frames for pin in datasets)
    keyframes = f" on {plural(plan.num_keyframes(datasets), 'keyframe')}" if plan.producer else ""
    return (
        f"using {count_frames(sample.windows)} of {total} frames, "
        f"{count_frames(sample.held_out)} of them in held-out windows; "
        f"the budget is {plan.max_frames}; {plural(plan.experiment.optimisation.num_steps, 'step')}{keyframes}"
    )


def coarse_masks(window: Window, teacher: str) -> tuple[Float[Tensor, "t h w"], Float[Tensor, "t 4"]]:
    """Return the teacher's masks before their refinement, and the regions of interest that a cue sees around them."""
    masks = torch.from_numpy(read_pseudo_labels(window, teacher, "coarse")) / 255
    rate = stored_clip(FrameReader.of_clip(window.dataset, window.clip), 0, window.frames).frame_rate
    return masks, rois_around(masks, rate or FRAME_RATE)


def _with_masks(missing: Sequence[_Missing]) -> list[_Missing]:
    """Mark the whole clips that have no masks. They get them with their labels, and ``segment-dataset`` skips them."""
    whole = [it.window for it in missing if it.needs_labels and len(it.window.frames) == it.window.clip.num_frames]
    unmasked = {(window.dataset.uri, window.clip.key) for window in whole}
    for uri in {window.dataset.uri for window in whole}:
        present = with_retries(partial(complete_masks, uri, [window.clip for window in whole]))
        unmasked -= {(uri, masks.clip) for masks in present}
    return [it._replace(needs_masks=(it.window.dataset.uri, it.window.clip.key) in unmasked) for it in missing]


def _compute(
    missing: Sequence[_Missing],
    spec: PredictorSpec,
    work: _Work,
    settings: Settings,
    on_progress: OnProgress,
) -> None:
    total = count_frames(each.window for each in missing)
    done = 0
    errors: list[BaseException] = []
    commits = {uri: MaskCommitter(uri, PUBLISH_SECONDS) for uri in {each.window.dataset.uri for each in missing}}

    def take(item: _Missing, outcome: _Masks | BaseException | None) -> None:
        nonlocal done
        if isinstance(outcome, WorkerDiedError):
            outcome = DatasetError(f"the teacher failed on {item.window}: {outcome}; ingest it with --max-side 854")
        if isinstance(outcome, BaseException):
            errors.append(outcome)
        elif outcome:
            masks, warning = outcome
            commits[item.window.dataset.uri].add(masks)
            if warning:
                logger.debug("%s: %s", item.window.clip.clip, warning)  # it names options of gwm segment
        done += len(item.window.frames)
        on_progress(done, total)

    on_progress(0, total)
    map_items(spec, missing, work, take, settings, reads={"the dataset": commits}, purpose="pseudo-labelling")
    for committer in commits.values():
        committer.flush()
    if errors:
        raise errors[0]


class _Work:
    """What a worker does with a window. It loads the backbone on first use."""

    def __init__(self, teacher: str, producer: str, tokens: FrozenTokens | None) -> None:
        self._teacher = teacher
        self._producer = producer
        self._tokens = tokens
        self._backbone: DinoSegmenter | None = None

    def __call__(self, teacher: LoadedPredictor, item: _Missing) -> _Masks | None:
        labels = label_file(item.window, self._teacher)
        is_unlabelled = item.needs_labels and not with_retries(labels.exists)  # segment-dataset may run too
        masks = self._label(teacher, item) if is_unlabelled else None
        if item.views:
            self._cache_views(teacher, item)
        return masks

    def _cache_views(self, teacher: LoadedPredictor, item: _Missing) -> None:
        window = item.window
        labels = read_pseudo_labels(window, self._teacher)
        _, rois = coarse_masks(window, self._teacher)
        frames = sorted({view.frame for view in item.views})
        changes = dict(zip(frames, window_changes(window, frames, labels > 127), strict=True))
        for view in item.views:
            index = window.frames.index(view.frame)
            pair = replace(read_keyframe(window, view.frame), pseudo_label=torch.from_numpy(labels[index]))
            pair = replace(pair, change=torch.from_numpy(changes[view.frame]))
            cropped = self._crop(pair, rois[index] if view.is_crop else WHOLE_FRAME, teacher.predictor.networks.device)
            write_view(view, self._producer, cropped)

    def _label(self, teacher: LoadedPredictor, item: _Missing) -> _Masks | None:
        window = item.window
        with sharing_measurements(teacher, window) if item.is_compared else nullcontext(teacher) as loaded:
            if item.needs_masks:
                return mask_clip(window.dataset, mask_method(loaded.spec), loaded, window.clip, [window])
            predictions = (found for _, found in predict_window(loaded.predictor, window))
            deque(storing_pseudo_labels(predictions, [window], self._teacher, window.frames.start), maxlen=0)
            return None

    def _crop(self, pair: FramePair, roi: Float[Tensor, " 4"], device: torch.device) -> FramePair:
        image, later, flow = (
            each[:, *roi_slices(each.shape[1:], roi)] for each in (pair.image, pair.later_image, pair.flow)
        )
        rows, columns = size = similar_size(image.shape[1], image.shape[2], _VIEW_SIZE, 8)
        small = FramePair(
            gap=pair.gap,
            image=resize_input(image[None], size)[0].round().byte(),
            later_image=resize_input(later[None], size)[0].round().byte(),
            flow=resize_flow(flow, (rows // 2, columns // 2), "area"),
            pseudo_label=crop_mask(pair.pseudo_label.float(), roi, size).round().byte(),
            change=crop_mask(pair.change, roi, size).half(),
        )
        if self._tokens is None:
            return small
        if self._backbone is None:
            config = self._tokens.config
            backbone = DinoSegmenter(self._tokens.config, 2).to(device)
            backbone.attach_backbone(fetch_backbone(config.features, config.features_sha256, ()))
            self._backbone = backbone
        tokens = self._backbone.tokens(image[None], self._tokens.input_size(image.shape[1], image.shape[2]))
        return replace(small, tokens=tokens[0].cpu())


def label_with_head(
    model_uri: str,
    plan: TrainingPlan,
    datasets: Sequence[DatasetPin],
    settings: Settings,
    on_progress: OnProgress,
) -> str:
    """Store the pseudo-labels that are missing, delete those of earlier heads, and return their key."""
    assert plan.teacher
    files = read_model_files(model_uri)
    key = head_key(files.weights_sha256)
    windows = list[Window]()
    for window in plan.windows(datasets).training:
        if count_frames(windows) < _BUDGET * plan.max_frames and _is_unexplained(window, teacher_key(plan.teacher)):
            windows.append(window)
    for root in {label_file(window, key).parent.parent for window in windows}:
        with suppress(StorageError):  # another training was faster
            earlier = (each for each in root.list_folders() if each.name.startswith(HEAD_PREFIX) and each.name != key)
            evict((file for folder in earlier for file in folder.list()), num_kept=0)
    spec = PredictorSpec(preset=preset_of_model(files.experiment), files=files, names_kinds=False)
    label_windows(windows, spec, key, windows_to_measure(plan, datasets), settings, on_progress)
    return key


def _is_unexplained(window: Window, teacher: str) -> bool:
    has_objects = read_pseudo_labels(window, teacher).max((1, 2)) > 127
    return len(window.frames) > 1 and has_objects.mean() <= _MAX_FOUND and shows_motion(window)
