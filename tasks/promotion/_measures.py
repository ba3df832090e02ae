"""The comparison of models without labels, on which the gate, the collapse check and a training's verdict decide.

The challenger's ``TrainingPlan`` names the reference, and with it the frames and the score.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from statistics import fmean

import torch
from jaxtyping import Bool
from torch import Tensor

from tasks.dataset import DatasetPin, DatasetSnapshot, open_dataset
from tasks.dataset.frames import FrameReader
from tasks.distillation import agreement, comparison_windows
from tasks.errors import DatasetError
from tasks.promotion._clips import (
    MIN_AREA,
    Models,
    SegmentedClip,
    busiest_windows,
    load_predictor,
    predicted_masks,
    segment_clips,
    segment_keyframes,
    segment_windows,
)
from tasks.promotion._decide import MAX_AREA, MIN_CLIPS, Evidence, MaskMeasures, MeasuredClip
from tasks.registry import NO_MODEL, LoadedModel, load_model, realtime_files
from tasks.training import held_out, plan_training, teacher_key

MAX_CLIPS = 64
"""Number of clips or windows on which models are compared."""

COLLAPSE_CHECK_CLIPS = 8
"""Number of clips on which a model is checked for empty and full masks."""

RECTANGLE = 0.5
"""Fraction of the rows and columns that the trivial baseline, a central rectangle, covers."""


def gather_evidence(
    folders: Sequence[str],
    dataset_uri: str,
    version: int,
    *,
    percent: int | None = None,
    device: str = "cpu",
    on_progress: Callable[[int, int], None] = lambda done, total: None,
) -> Evidence:
    """Measure the challenger, and the champion if ``folders`` has a second entry, on held-out footage.

    ``percent`` of the videos are held out; by default, those of the challenger's training.
    """
    challenger, *others = (load_model(folder, device=device) for folder in folders)
    models = [challenger, *(None if each.experiment.name == NO_MODEL else each for each in others)]
    percent = challenger.experiment.data.held_out_percent if percent is None else percent
    pins = [open_dataset(dataset_uri, version).pin]
    return compare_models(models, pins, percent, device, lambda _, done, total: on_progress(done, total))


def compare_models(
    models: Models,
    pins: Sequence[DatasetPin],
    percent: int,
    device: str,
    on_clip: Callable[[SegmentedClip, int, int], None] = lambda clip, done, total: None,
    *,
    max_clips: int = MAX_CLIPS,
) -> Evidence:
    """Measure the challenger, and the champion if there is a second entry, where None is the default pipeline.

    If too few clips are held out, training clips are used (``Evidence.held_out``). ``max_clips`` limits the clips that
    are compared with motion masks, where every model has to run in full.
    """
    challenger, *others = models
    assert challenger is not None
    reference, clips = plan_training(challenger.experiment).reference, []
    segmented, total, is_held_out = judged_clips(models, pins, percent, device, max_clips)
    for clip in segmented:
        clips.append(measure_clip(clip))
        on_clip(clip, len(clips), total)
    is_unchecked = not clips and reference == "motion"
    like_teacher = ("objectness", "cue") if reference == "teacher" else ()
    return Evidence(
        clips=tuple(clips),
        held_out=is_held_out,
        has_champion=bool(others),
        reference=reference,
        champion_is_teacher=any(each is None or each.experiment.method.predictor in like_teacher for each in others),
        champion_is_bundled=reference == "teacher" and any(map(_is_bundled_student, others)),
        degenerate=degenerate_fraction(challenger, _reader(pins), device=device) if is_unchecked else None,
    )


def _is_bundled_student(model: LoadedModel | None) -> bool:
    return model is not None and model.weights_sha256 == realtime_files().weights_sha256


def judged_clips(
    models: Models, pins: Sequence[DatasetPin], percent: int, device: str, max_clips: int = MAX_CLIPS
) -> tuple[Iterator[SegmentedClip], int, bool]:
    """Return the clips that the first model is judged on, their largest number, and whether they are held out."""
    assert models[0] is not None
    plan = plan_training(models[0].experiment)
    if plan.teacher is None:
        is_held_out = len(_reader(pins, percent).clips) >= MIN_CLIPS
        reader = _reader(pins, percent if is_held_out else 100)
        count = min(max_clips, len(reader.clips))
        return segment_clips(models, reader, device=device, num_clips=count), count, is_held_out
    if plan.reference == "teacher":
        windows, is_held_out = comparison_windows(models[0])
        return segment_windows(models, windows, teacher_key(plan.teacher), device), len(windows), is_held_out
    sample = plan.windows(pins)
    windows = (*sample.held_out, *sample.training)[:MAX_CLIPS]
    return segment_keyframes(models, windows, teacher_key(plan.teacher), device, plan.reference), len(windows), True


def _reader(pins: Sequence[DatasetPin], percent: int = 100) -> FrameReader:
    return FrameReader(*(held_out(open_dataset(pin.uri, pin.version), percent) for pin in pins))


def measure_collapse(folder: str, dataset_uri: str, version: int, *, device: str = "cpu") -> Evidence:
    """Check only for collapsed masks, which is all that the first model of a named preset is judged by."""
    model = load_model(folder, device=device)
    if plan_training(model.experiment).teacher:
        return compare_models([model], model.provenance.datasets, 0, device)
    degenerate = degenerate_fraction(model, FrameReader(open_dataset(dataset_uri, version)), device=device)
    return Evidence(has_champion=False, clips=(), held_out=False, degenerate=degenerate)


def degenerate_fraction(model: LoadedModel, reader: FrameReader, *, device: str = "cpu") -> float:
    """Return the fraction of empty and full masks in a few clips, whether or not anything moves in them."""
    predictor, windows = load_predictor(model, device), busiest_windows(reader, device, num_clips=COLLAPSE_CHECK_CLIPS)
    areas = (predicted_masks(predictor, reader, *each).float().mean((1, 2)) for each in windows)
    return fmean(float(((each < MIN_AREA) | (each > MAX_AREA)).float().mean()) for each in areas)


def measure_clip(clip: SegmentedClip) -> MeasuredClip:
    """Measure the first masks of a clip as the challenger's, and the second, if any, as the champion's."""
    challenger, *champion = clip.masks
    first, second = clip.instances or (None, None)
    return MeasuredClip(
        clip=clip.name,
        challenger=replace(measure_masks(challenger, clip), instances=first),
        camera=clip.camera,
        rectangle=measure_masks(centre_rectangle(challenger), clip),
        champion=replace(measure_masks(champion[0], clip), instances=second) if champion else None,
        likeness=agreement(challenger.numpy(), champion[0].numpy()) if champion else None,
    )


def measure_masks(masks: Bool[Tensor, "t h w"], clip: SegmentedClip) -> MaskMeasures:
    """Score masks of a clip. A small mask is not empty if the reference is as small."""
    areas, expected = masks.float().mean((1, 2)), clip.reference.float().mean((1, 2))
    fits = [score(mask) for score, mask in zip(clip.scorers, masks, strict=False)]
    return MaskMeasures(
        agreement=fmean(fits) if fits else agreement(masks.numpy(), clip.reference.numpy()),
        empty=float((areas < (expected / 4).clamp_max(MIN_AREA)).float().mean()),
        full=float((areas > MAX_AREA).float().mean()),
    )


def centre_rectangle(like: Bool[Tensor, "t h w"]) -> Bool[Tensor, "t h w"]:
    """Return masks of the same shape that cover the centre of every frame, whatever it shows."""
    height, width = like.shape[-2:]
    rows, columns = round(height * (1 - RECTANGLE) / 2), round(width * (1 - RECTANGLE) / 2)
    masks = torch.zeros_like(like)
    masks[:, rows : height - rows, columns : width - columns] = True
    return masks


def new_share(now: DatasetSnapshot, seen_version: int | None) -> float:
    """Return the fraction of frames in videos that version ``seen_version`` did not have.

    All frames count as new if there is no such version or its log is gone: a redundant training is the lesser harm.
    """
    known = set()
    if seen_version is not None:
        with suppress(DatasetError):
            known = {video.video_id for video in open_dataset(now.uri, seen_version).videos}
    return sum(video.num_frames for video in now.videos if video.video_id not in known) / max(now.num_frames, 1)
