"""Label-free measures of a model's masks, on which the promotion gate decides.

A model's masks are those of its ``VideoPredictor``, as ``gwm segment`` writes them. They are compared with a reference:
the masks of the bundled motion network, refined by a dense CRF. Two simpler measures mislead:

* Without the CRF, or by the fraction of the optical flow that the foreground explains, slightly oversized masks beat
  correct ones, because optical flow is blurred at object boundaries.
* Temporal consistency under the optical flow is highest for a model that segments nothing.

All models see the same short window of the same clips, which are spread evenly over their content hashes. So the cost
does not grow with the dataset.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from statistics import fmean

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.dense_crf import DenseCrf, crf_preset
from model.losses.soft_iou import soft_iou
from model.video import VideoPredictor
from tasks.dataset import DatasetSnapshot, open_dataset
from tasks.dataset.frames import FrameReader
from tasks.distillation import is_student, judged_preset
from tasks.errors import DatasetError
from tasks.prediction import PredictorSpec, predict_clip, stored_clip
from tasks.promotion._decide import MAX_AREA, MIN_CLIPS, Evidence, MaskMeasures, MeasuredClip
from tasks.promotion._student import student_evidence
from tasks.registry import LoadedModel, load_model, load_motion_model
from tasks.training import ClipProbe, held_out, probe_clip, probe_clips

MIN_AREA = 0.002
"""A mask that covers a smaller fraction of the frame counts as empty."""

WINDOW_FRAMES = 16
"""Consecutive frames of each clip that the models segment, around the probed frame with the most motion."""

COLLAPSE_CHECK_CLIPS = 8
"""Number of clips on which a model is checked for empty and full masks."""

RECTANGLE = 0.5
"""Fraction of the rows and columns that the trivial baseline, a central rectangle, covers."""


@dataclass(frozen=True, kw_only=True, eq=False)
class SegmentedClip:
    """The masks of several models on a few frames in which something moves.

    Attributes:
        clip: the clip's number in the reader.
        frames: the frames' indices in the clip.
        masks: the foreground of each model.
        moves: the reference masks.
    """

    clip: int
    frames: tuple[int, ...]
    masks: tuple[Bool[Tensor, "t h w"], ...]
    moves: Bool[Tensor, "t h w"]


def gather_evidence(
    folders: Sequence[str],
    dataset_uri: str,
    version: int,
    *,
    percent: int,
    device: str = "cpu",
    on_progress: Callable[[int, int], None] = lambda done, total: None,
) -> Evidence:
    """Measure the challenger, and the champion if ``folders`` has a second entry, on the held-out videos.

    ``percent`` of the videos are held out. If they have too few clips, all clips are used (``Evidence.held_out``).
    A student is measured on the windows that its training held out instead.
    """
    models = [load_model(folder, device=device) for folder in folders]
    if is_student(models[0].experiment):
        return student_evidence(models, [_predictor(model, device) for model in models], on_progress)
    snapshot = open_dataset(dataset_uri, version)
    unseen = held_out(snapshot, percent)
    enough = len(unseen.clips) >= MIN_CLIPS
    reader = FrameReader(unseen if enough else snapshot)
    clips = []
    for segmented in segment_clips(models, reader, device=device):
        clips.append(_measured(segmented, reader.clip_name(segmented.clip)))
        on_progress(segmented.clip + 1, len(reader.clips))
    return Evidence(
        clips=tuple(clips),
        held_out=enough,
        has_champion=len(models) > 1,
        degenerate=None if clips else degenerate_fraction(models[0], reader, device=device),
    )


def measure_collapse(folder: str, dataset_uri: str, version: int, *, device: str = "cpu") -> Evidence:
    """Check only for empty and full masks, which is all that the first version of a model is judged by."""
    model = load_model(folder, device=device)
    if is_student(model.experiment):
        return student_evidence([model], [_predictor(model, device)], lambda done, total: None)
    degenerate = degenerate_fraction(model, FrameReader(open_dataset(dataset_uri, version)), device=device)
    return Evidence(has_champion=False, clips=(), held_out=False, degenerate=degenerate)


def degenerate_fraction(model: LoadedModel, reader: FrameReader, *, device: str = "cpu") -> float:
    """Return the fraction of empty and full masks in a few clips, whether or not anything moves in them."""
    predictor, fractions = _predictor(model, device), []
    for probe, window in _windows(reader, device, num_clips=COLLAPSE_CHECK_CLIPS):
        masks = _predicted_masks(predictor, reader, probe, window)
        measured = measure_masks(masks, masks)
        fractions.append(measured.empty + measured.full)
    return fmean(fractions)


def segment_clips(
    models: Sequence[LoadedModel], reader: FrameReader, *, device: str = "cpu"
) -> Iterator[SegmentedClip]:
    """Segment the same frames with all models. Frames without motion have no reference, and are left out."""
    predictors, crf = [_predictor(model, device) for model in models], DenseCrf(crf_preset("gwm"))
    for probe, window in _windows(reader, device):
        soft = probe.segmentation.probabilities[:, 1]
        images = F.interpolate(probe.images, size=soft.shape[-2:], mode="area").byte()
        moves = torch.stack([crf.refine_mask(*each) for each in zip(images, soft, strict=True)]).cpu() > 0.5
        has_motion = moves.float().mean((1, 2)) >= MIN_AREA
        if bool(has_motion.any()):
            yield SegmentedClip(
                clip=probe.clip,
                frames=tuple(frame for frame, keep in zip(probe.frames, has_motion.tolist(), strict=True) if keep),
                masks=tuple(_predicted_masks(each, reader, probe, window)[has_motion] for each in predictors),
                moves=moves[has_motion],
            )


def _predictor(model: LoadedModel, device: str) -> VideoPredictor:
    return PredictorSpec(preset=judged_preset(model.experiment.method)).load(device, model).predictor


def _windows(reader: FrameReader, device: str, **limit: int) -> Iterator[tuple[ClipProbe, range]]:
    """Yield the motion network's output on a few frames of each clip's window, and the window."""
    motion = load_motion_model(device).method
    for probe in probe_clips(motion, reader, device=device, **limit):
        num_frames = reader.clips[probe.clip].num_frames
        if num_frames <= WINDOW_FRAMES:
            yield probe, range(num_frames)
            continue
        busiest = probe.frames[int((probe.segmentation.probabilities[:, 1] > 0.5).sum((1, 2)).argmax())]
        start = min(max(0, busiest - WINDOW_FRAMES // 2), num_frames - WINDOW_FRAMES)
        window = range(start, start + WINDOW_FRAMES)
        yield probe_clip(motion, reader, probe.clip, device, within=window), window


def _predicted_masks(
    predictor: VideoPredictor, reader: FrameReader, probe: ClipProbe, window: range
) -> Bool[Tensor, "t h w"]:
    """Segment the window, and return the masks of the probed frames at the size of the reference."""
    predictions = predict_clip(predictor, stored_clip(reader, probe.clip, window))
    masks = [torch.from_numpy(found.mask) for frame, found in predictions if window[frame.index] in probe.frames]
    size = probe.segmentation.probabilities.shape[-2:]
    return F.interpolate(torch.stack(masks)[:, None].float(), size, mode="bilinear", antialias=True)[:, 0] > 0.5


def _measured(segmented: SegmentedClip, name: str) -> MeasuredClip:
    challenger, *champion = segmented.masks
    moves = segmented.moves
    return MeasuredClip(
        clip=name,
        challenger=measure_masks(challenger, moves),
        rectangle=measure_masks(centre_rectangle(moves), moves),
        champion=measure_masks(champion[0], moves) if champion else None,
        likeness=float(mask_iou(challenger, champion[0]).mean()) if champion else None,
    )


def measure_masks(masks: Bool[Tensor, "t h w"], moves: Bool[Tensor, "t h w"]) -> MaskMeasures:
    """Compare masks with the reference masks ``moves``."""
    areas = masks.float().mean((1, 2))
    return MaskMeasures(
        agreement=float(mask_iou(masks, moves).mean()),
        empty=float((areas < MIN_AREA).float().mean()),
        full=float((areas > MAX_AREA).float().mean()),
    )


def mask_iou(first: Bool[Tensor, "t h w"], second: Bool[Tensor, "t h w"]) -> Float[Tensor, " t"]:
    """Return the IoU of each pair of masks."""
    return soft_iou(first.float(), second.float())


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
