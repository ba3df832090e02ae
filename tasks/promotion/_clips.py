"""Segments the same frames with several models. There is one source of frames for each ``Reference``.

None in place of a model is the default pipeline. The number of clips is bounded, so the cost does not grow with the
dataset.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.dense_crf import DenseCrf, crf_preset
from model.masks import Image
from model.masks.soft import roi_slices
from model.metrics.coherence import feature_coherence
from model.metrics.fit import mask_fit
from model.types import FramePair
from model.video import VideoPredictor
from tasks.dataset.frames import FrameReader
from tasks.dataset.keyframes import read_keyframe, split_keyframes
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import Window
from tasks.distillation import coarse_masks, judged_preset, keyframe_masks, window_masks
from tasks.prediction import PredictorSpec, bundled_instances, predict_clip, stored_clip
from tasks.registry import LoadedModel, load_motion_model
from tasks.settings import Settings
from tasks.training import ClipProbe, Reference, detection_quality, probe_clip, probe_clips, window_objects

MIN_AREA = 0.002
"""A mask that covers a smaller fraction of the frame counts as empty."""

WINDOW_FRAMES = 16
"""Consecutive frames of each clip that the models segment, around the probed frame with the most motion."""

Models = Sequence[LoadedModel | None]
Scorer = Callable[[Tensor], float]


@dataclass(frozen=True, kw_only=True, eq=False)
class SegmentedClip:
    """The masks of several models on some frames of a clip.

    Attributes:
        frames: the frames' indices in the clip.
        masks: the foreground of each model.
        reference: the motion masks or the teacher's.
        images: of the first frames, at least one.
        scorers: of each frame's mask. If there are any, they replace the IoU with the reference.
        instances: each model's ``detection_quality`` on the clip's objects, if that was measured.
        camera: of a window.
    """

    name: str
    frames: tuple[int, ...]
    masks: tuple[Bool[Tensor, "t h w"], ...]
    reference: Bool[Tensor, "t h w"]
    images: Sequence[Image]
    scorers: Sequence[Scorer] = ()
    instances: Sequence[float] = ()
    camera: str | None = None


def segment_keyframes(
    models: Models, windows: Sequence[Window], teacher: str, device: str, measure: Reference = "fit"
) -> Iterator[SegmentedClip]:
    """Segment the held-out keyframes in which the teacher has found an object."""
    predictors = [load_predictor(model, device) if model else None for model in models]
    for window in windows:
        labels = read_pseudo_labels(window, teacher)
        frames = [frame for frame in split_keyframes(window)[1] if labels[window.frames.index(frame)].max() > 127]
        if frames:
            pairs = [read_keyframe(window, frame) for frame in frames]
            images = {frame: _image(pair.image) for frame, pair in zip(frames, pairs, strict=True)}
            reference, *masks = (keyframe_masks(each, window, teacher, images) for each in (None, *predictors))
            rois = coarse_masks(window, teacher)[1][[window.frames.index(frame) for frame in frames]]
            yield SegmentedClip(
                name=str(window),
                frames=tuple(frames),
                masks=tuple(masks),
                reference=reference,
                images=list(images.values()),
                scorers=[_scorer(measure, models[0], *each) for each in zip(pairs, rois, reference, strict=True)],
            )


def _scorer(
    measure: Reference,
    challenger: LoadedModel | None,
    pair: FramePair,
    roi: Float[Tensor, " 4"],
    label: Bool[Tensor, "h w"],
) -> Scorer:
    """Return the score of one keyframe's masks. The features are those of the challenger's frozen backbone."""
    if measure == "fit":
        return partial(mask_fit, image=_image(pair.image), flow=pair.flow)
    assert challenger is not None
    features = challenger.method.segment(pair.image[None, :, *roi_slices(pair.image.shape[1:], roi)]).features
    assert features is not None
    return partial(feature_coherence, features=features[0], roi=roi, moving=label)


def segment_windows(models: Models, windows: Sequence[Window], teacher: str, device: str) -> Iterator[SegmentedClip]:
    """Segment whole windows, with the teacher's masks as the reference.

    Motion masks miss the small objects of a static camera, so they can not rank students. The teacher's errors vary
    from frame to frame and a student can not learn them, so the better student agrees more with it. Models with
    different instance networks are also scored on pasted crowds of each window's objects.
    """
    predictors = [load_predictor(model, device) for model in models]
    detectors = [each.networks.instances or bundled_instances(device) for each in predictors]
    for window in windows:
        objects = window_objects(window, teacher) if len(set(detectors)) > 1 else None
        labels = torch.from_numpy(read_pseudo_labels(window, teacher) > 127)
        size, reader = (labels.shape[1], labels.shape[2]), FrameReader.of_clip(window.dataset, window.clip)
        yield SegmentedClip(
            name=str(window),
            frames=tuple(window.frames),
            masks=tuple(torch.from_numpy(window_masks(each, window, size)) for each in predictors),
            reference=labels,
            images=[_image(reader.read_image(0, window.frames[0]))],
            instances=detection_quality(detectors, objects) if objects else (),
            camera="{} at {} x {}".format(*window.camera),
        )


def segment_clips(models: Models, reader: FrameReader, *, device: str = "cpu", **limit: int) -> Iterator[SegmentedClip]:
    """Segment a few frames with motion. The reference is the motion network's mask, refined by a dense CRF.

    Without the CRF, oversized masks would beat correct ones, because optical flow is blurred at object boundaries.
    """
    predictors, crf = [load_predictor(model, device) for model in models], DenseCrf(crf_preset("gwm"))
    for probe, window in busiest_windows(reader, device, **limit):
        soft = probe.segmentation.probabilities[:, 1]
        images = F.interpolate(probe.images, size=soft.shape[-2:], mode="area").byte()
        moves = torch.stack([crf.refine_mask(*each) for each in zip(images, soft, strict=True)]).cpu() > 0.5
        has_motion = moves.float().mean((1, 2)) >= MIN_AREA
        if frames := tuple(frame for frame, keep in zip(probe.frames, has_motion.tolist(), strict=True) if keep):
            yield SegmentedClip(
                name=reader.clip_name(probe.clip),
                frames=frames,
                masks=tuple(predicted_masks(each, reader, probe, window)[has_motion] for each in predictors),
                reference=moves[has_motion],
                images=[_image(reader.read_image(probe.clip, frames[0]))],
            )


def load_predictor(model: LoadedModel | None, device: str) -> VideoPredictor:
    """Return the predictor of a model, or the default pipeline; without DINOv2, its quick variant."""
    if model is None:
        return PredictorSpec.choose(quick=Settings().features == "none").load(device).predictor
    return PredictorSpec(preset=judged_preset(model.experiment.method)).load(device, model).predictor


def _image(channels_first: Tensor) -> Image:
    return channels_first.permute(1, 2, 0).contiguous().numpy()


def busiest_windows(reader: FrameReader, device: str, **limit: int) -> Iterator[tuple[ClipProbe, range]]:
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


def predicted_masks(
    predictor: VideoPredictor, reader: FrameReader, probe: ClipProbe, window: range
) -> Bool[Tensor, "t h w"]:
    """Segment the window, and return the masks of the probed frames at the size of the reference."""
    predictions = predict_clip(predictor, stored_clip(reader, probe.clip, window))
    masks = [torch.from_numpy(found.mask) for frame, found in predictions if window[frame.index] in probe.frames]
    size = probe.segmentation.probabilities.shape[-2:]
    return F.interpolate(torch.stack(masks)[:, None].float(), size, mode="bilinear", antialias=True)[:, 0] > 0.5
