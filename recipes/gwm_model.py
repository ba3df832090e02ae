"""Training script of ``gwm_model``: one head on DINOv2 learns movable objects from video, and main objects from photos.

Its last segment is what can move. The last two together are the main object of a photo, which may be a house or a sign.

1. A linear head learns the default pipeline's masks of the clips. Smoke is drawn into some of their frames.
2. It labels the photos. The labels are spread to similar patches, and the mask refiner aligns them with edges. A new
   head learns from them and labels the photos again (self-training). They then cover kinds that no clip shows.
3. The final head learns from both. The object of a photo counts as movable if the first head has marked most of it.
   In a clip, the main object also includes what a head of the photos alone is sure of, such as a parked car.
"""

from __future__ import annotations

import logging
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float
from scipy.ndimage import binary_fill_holes
from torch import Tensor
from torch.nn import functional as F

from model.fitting import mask_loss, seeded
from model.masks.regions import components
from model.masks.resize import downscale
from model.masks.shapes import Image, Mask
from model.masks.soft import WHOLE_FRAME, crop_mask, resize_mask, roi_slices
from model.methods import build_method
from model.methods.base import Method, MethodConfig
from model.methods.gwm_cue import GwmCueConfig
from model.networks.dino_segmenter import PATCH_PX, DinoSegmenter, mask_size, patch_grid
from model.precision import computes_bfloat16
from model.segments import soft_iou
from model.video.cues.trained import rois_around
from model.video.predictor import FRAME_RATE, VideoPredictor
from model.video.refinement import LearnedRefinement, View
from recipes.small_networks import cached_labels, train_network
from recipes.smoke import with_smoke
from tasks.base.errors import InputError
from tasks.base.release import code_version
from tasks.experiment.config import ExperimentConfig
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames, probe
from tasks.footage.search import FootageItem
from tasks.prediction.spec import PredictorSpec
from tasks.registry.model_files import Provenance, load_model, save_model
from tasks.storage.location import Location
from tasks.weights.bundled import GWM_MODEL

logger = logging.getLogger(__name__)

_MOVABLE = slice(-1, None)
_MAIN = slice(-2, None)

_SQUARE = (20 * PATCH_PX, 20 * PATCH_PX)  # the input size of photos and crops
_WIDE = (17 * PATCH_PX, 28 * PATCH_PX)  # of whole frames
_FRAMES_PER_CLIP = 6
_PHOTO_SIDE_PX = 640

_NUM_ROUNDS = 4
_LOGIT_OFFSET = 0.6  # a head misses parts of objects far more often than it adds background
_SURE_LOGIT = 1.5
_MIN_SURE = 0.02  # of a photo
_SURE_AT_REST = 0.98  # the probability from which a still part of a clip is a main object
_RIDGE = 0.5
_INNER_WEIGHT = 0.3  # of the background, except near the photo's border, where it is more certain
_REFINEMENT = LearnedRefinement(object_side_px=60, min_side_px=0)  # coarse, to reach far
_MIN_PART = 0.2  # of the largest region of a label

_NUM_STEPS = 600  # of a round
_FINAL_FACTOR = 3  # on the steps
_BATCH_SIZE = 10
_PHOTO_SHARES = 3  # of a batch; whole frames and their crops have one each
_LEARNING_RATE = 2e-3


_Loss = Callable[[Tensor, Tensor], Tensor]


class _Sample(NamedTuple):
    tokens: Float[Tensor, "rows columns c"]
    movable: Float[Tensor, "h w"] | None = None
    main: Float[Tensor, "h w"] | None = None


def train_head(
    files: Sequence[str], experiment: ExperimentConfig, work: Path, target: Location, num_steps: int = _NUM_STEPS
) -> dict[str, float]:
    """Train on clips and photos, save the model in ``target``, and return the losses. ``work`` keeps the inputs."""
    bundled = load_model(str(GWM_MODEL))
    assert bundled.method.frozen_tokens
    sha256 = bundled.method.frozen_tokens.config.features_sha256
    experiment = experiment.model_copy(update={"method": experiment.method.pinned(lambda _: sha256 or "")})
    inputs = _Inputs(_decoder(bundled.method), PredictorSpec.choose().load().predictor, work)
    items = discover(files).items
    views = [view for item in items if item.kind != "image" for view in inputs.views_of(item)]
    if not views:
        raise InputError("the default pipeline finds no object in the clips: expected videos in which something moves")
    video = [[each for each in views if each.tokens.shape[:2] == patch_grid(size)] for size in (_WIDE, _SQUARE)]
    labelled = []
    photo_head = None
    if photos := [inputs.photo(item) for item in items if item.kind == "image"]:
        samples = _self_trained(experiment.method, video, photos, inputs.predictor, num_steps)
        photo_head, _ = _trained(experiment.method, [samples], num_steps, _calibrated_loss)
        labelled = [samples] * _PHOTO_SHARES
    video = [[_with_main_object(each, photo_head) for each in group] for group in video]
    head, metrics = _trained(experiment.method, [*video, *labelled], _FINAL_FACTOR * num_steps, mask_loss)
    save_model(target, head, experiment=experiment, provenance=Provenance(code_version=code_version()))
    return metrics


class _Inputs(NamedTuple):
    """Computes pseudo-labels and tokens once, and keeps them in a folder."""

    backbone: DinoSegmenter
    predictor: VideoPredictor
    folder: Path

    def photo(self, item: FootageItem) -> tuple[Image, Tensor]:
        """Return a photo and its tokens."""
        (frame,) = iterate_frames(item)
        image = downscale(frame.image, _PHOTO_SIDE_PX)
        return image, self._tokens(item.clip, image, _SQUARE)

    def views_of(self, item: FootageItem) -> Iterator[_Sample]:
        """Yield some frames of a clip that have an object: whole, cropped to its objects, and at times with smoke."""
        images = [frame.image for frame in iterate_frames(item)]
        indices = np.unique(np.linspace(2, len(images) - 3, _FRAMES_PER_CLIP).round().astype(int) % len(images))

        def label() -> list[Mask]:
            found = self.predictor.predict(images, probe(item).frame_rate or FRAME_RATE)
            return [each.mask for index, each in enumerate(found) if index in indices]

        def view(name: str, image: Image, mask: Tensor, roi: Tensor, size: tuple[int, int]) -> _Sample:
            crop = image[roi_slices(mask.shape, roi)]
            return _Sample(self._tokens(f"{item.clip}-{name}", crop, size), crop_mask(mask, roi, mask_size(size)))

        masks = torch.from_numpy(cached_labels(self.folder / "masks", f"{item.clip}.npy", label)).float()
        rng = np.random.default_rng(zlib.crc32(item.clip.encode()))
        for number in masks.flatten(1).any(1).nonzero()[:, 0].tolist():
            index = indices[number]
            mask = masks[number]
            yield view(f"{index}", images[index], mask, WHOLE_FRAME, _WIDE)
            yield view(f"{index}", images[index], mask, rois_around([mask], 1.0)[0], _SQUARE)
            if number % 2 == 0:
                yield view(f"{index}-smoke", with_smoke(rng, images[index], mask.numpy()), mask, WHOLE_FRAME, _WIDE)

    def _tokens(self, name: str, image: Image, size: tuple[int, int]) -> Float[Tensor, "rows columns c"]:
        def compute() -> np.ndarray:
            images = torch.tensor(image).permute(2, 0, 1)[None]
            return self.backbone.tokens(images, size, allows_bfloat16=True)[0].numpy()

        return torch.from_numpy(cached_labels(self.folder / "tokens", f"{name}-{size[1]}.npy", compute))


def _self_trained(
    config: MethodConfig,
    video: Sequence[Sequence[_Sample]],
    photos: Sequence[tuple[Image, Tensor]],
    predictor: VideoPredictor,
    num_steps: int,
) -> list[_Sample]:
    """Return the photos with the labels of the last round, without those in which it finds nothing."""
    assert isinstance(config, GwmCueConfig)
    linear = replace(config, dino=replace(config.dino, decoder="linear"))  # is unsure of unknown objects, as it should
    first, _ = _trained(linear, video, num_steps // 2, _calibrated_loss)

    def labelled(masks: Iterable[Tensor]) -> list[_Sample]:
        pairs = zip(photos, masks, strict=True)
        found = ((tokens, _label(image, _smoothed(mask, tokens), predictor)) for (image, tokens), mask in pairs)
        samples = [_Sample(tokens, main=label) for tokens, label in found if label.any()]
        logger.info("labelled %d of %d photos", len(samples), len(photos))
        if not samples:
            raise InputError("no object was found in any photo: expected photos with a main object, or none")
        return samples

    def with_movable(sample: _Sample) -> _Sample:
        assert sample.main is not None
        is_movable = (_probability(first, sample.tokens, _MOVABLE) * sample.main).sum() > sample.main.sum() / 2
        return sample._replace(movable=sample.main if is_movable else None)

    samples = labelled(_with_an_object(_probability(first, tokens, _MOVABLE)) for _, tokens in photos)
    for _ in range(_NUM_ROUNDS - 1):
        head, _ = _trained(config, [samples], num_steps, _calibrated_loss)
        samples = labelled(_raised(_probability(head, tokens, _MAIN)) for _, tokens in photos)
    return list(map(with_movable, samples))


def _with_main_object(view: _Sample, photo_head: Method | None) -> _Sample:
    """Label the main object of a clip's frame. All else is background, or smoke could become a main object."""
    assert view.movable is not None
    if photo_head is None:
        return view._replace(main=view.movable)
    is_sure = _probability(photo_head, view.tokens, _MAIN) > _SURE_AT_REST
    return view._replace(main=view.movable.maximum(is_sure))


def _smoothed(soft: Float[Tensor, "h w"], tokens: Float[Tensor, "rows columns c"]) -> Float[Tensor, "h w"]:
    """Average a mask with its ridge regression from the photo's own tokens, which completes what looks alike."""
    grid = tokens.shape[:2]
    vectors = tokens.flatten(0, 1).float()
    vectors = F.normalize(vectors - vectors.mean(0), dim=1)
    is_object = crop_mask(soft, WHOLE_FRAME, grid) > 0.5
    weights = F.pad(torch.full((grid[0] - 4, grid[1] - 4), _INNER_WEIGHT), (2, 2, 2, 2), value=1.0).maximum(is_object)
    kernel = vectors @ vectors.T + 1
    fitted = kernel @ torch.linalg.solve(kernel + torch.diag(_RIDGE / weights.flatten()), is_object.flatten().float())
    return (soft + resize_mask((8 * fitted - 4).sigmoid().view(grid), soft.shape)) / 2


def _raised(soft: Float[Tensor, "h w"], offset: float = _LOGIT_OFFSET) -> Float[Tensor, "h w"]:
    return (soft.logit(1e-4) + offset).sigmoid()


def _with_an_object(soft: Float[Tensor, "h w"]) -> Float[Tensor, "h w"]:
    """Raise a mask until a part of it is sure."""
    return _raised(soft, max(_LOGIT_OFFSET, _SURE_LOGIT - float(soft.logit(1e-4).quantile(1 - _MIN_SURE))))


def _label(image: Image, soft: Float[Tensor, "h w"], predictor: VideoPredictor) -> Float[Tensor, "h w"]:
    """Return a mask that follows the image's edges, and has neither holes nor specks."""
    raised = resize_mask(_raised(soft), image.shape[:2])
    mask = binary_fill_holes(_REFINEMENT.refine(View(image), raised, predictor.networks.refiner).numpy() > 0.5)
    parts = components(mask, 1)[1]
    label = np.zeros(mask.shape, np.float32)
    for part in parts:
        label[part.box][part.mask] = part.area >= _MIN_PART * max(each.area for each in parts)
    return crop_mask(torch.from_numpy(label), WHOLE_FRAME, soft.shape)


def _trained(
    config: MethodConfig, groups: Sequence[Sequence[_Sample]], num_steps: int, loss: _Loss
) -> tuple[Method, dict[str, float]]:
    """Train a new head. Each group has samples of one size, and an equal share of every batch."""

    def batch_loss() -> Tensor:
        batches = ([group[n] for n in torch.randint(len(group), (_BATCH_SIZE // len(groups),))] for group in groups)
        return torch.stack([_batch_loss(_decoder(head), batch, loss) for batch in batches]).mean()

    with seeded(0):
        head = build_method(config)
        schedule = {"num_steps": num_steps, "learning_rate": _LEARNING_RATE, "warmup_steps": 20, "max_grad_norm": 1.0}
        return head, train_network(head, batch_loss, **schedule)


def _batch_loss(decoder: DinoSegmenter, batch: Sequence[_Sample], loss: _Loss) -> Float[Tensor, ""]:
    """Return the loss of the decoder and of its linear layer alone, from which a linear model can then start."""
    tokens = torch.stack([each.tokens for each in batch])
    with _fast_precision():
        logits, tokens = decoder(_no_images(len(batch)), tokens)
        coarse = decoder.embed(tokens.movedim(1, -1)).movedim(-1, 1)
    losses = []
    for labels, segments in (([each.movable for each in batch], _MOVABLE), ([each.main for each in batch], _MAIN)):
        if known := {place: label for place, label in enumerate(labels) if label is not None}:
            for output in (logits, coarse):
                found = output[list(known)].float().softmax(1)[:, segments].sum(1)
                wanted = F.adaptive_avg_pool2d(torch.stack(list(known.values())), (found.shape[1], found.shape[2]))
                losses.append(loss(found, wanted))
    return torch.stack(losses).mean()


def _calibrated_loss(found: Float[Tensor, "b h w"], wanted: Float[Tensor, "b h w"]) -> Float[Tensor, ""]:
    """Return cross entropy plus the IoU loss. ``mask_loss`` would saturate a head, whose labels could then not grow."""
    entropy = F.binary_cross_entropy(found.clamp(1e-6, 1 - 1e-6), wanted.clamp(0, 1))
    return entropy + (1 - soft_iou(found, wanted)).mean()


def _fast_precision() -> torch.autocast:
    return torch.autocast("cpu", torch.bfloat16, enabled=computes_bfloat16(torch.device("cpu")))


def _probability(head: Method, tokens: Float[Tensor, "rows columns c"], segments: slice) -> Float[Tensor, "h w"]:
    return _decoder(head).decode(_no_images(1), tokens[None]).probabilities[0, segments].sum(0)


def _no_images(count: int) -> Float[Tensor, "b 3 0 0"]:
    """The decoder reads the tokens only."""
    return torch.zeros(count, 3, 0, 0)


def _decoder(head: Method) -> DinoSegmenter:
    (decoder,) = (each for each in head.modules() if isinstance(each, DinoSegmenter))
    return decoder
