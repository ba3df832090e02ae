"""Per-clip self-training: fine-tunes the objectness head on pseudo-labels of the clip itself."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass, field
from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor

from model.fitting import fit, mask_loss, seeded
from model.masks.soft import crop_mask, paste_masks, resize_mask
from model.methods import ObjectnessHead
from model.video._batching import batch_size, batches, in_parallel, uses_batches
from model.video._chunk import Chunk, Keyframes, Networks, Stage, decode_jpeg
from model.video._masks import Cue, logit_mean
from model.video.stages._diffusion import FeatureDiffusion
from model.video.stages.refinement import LearnedRefinement, Refinement


@dataclass(frozen=True, kw_only=True)
class SelfTraining(Stage):
    """Adds the keyframe cues ``self-training`` and ``diffusion``: how much each patch resembles what moves in the clip.

    A copy of the objectness head, about 13 000 parameters, is trained twice. It is too small to memorise errors that
    vary from frame to frame. The first round learns the fusion of motion and objectness, and so rejects stationary
    objects nearby. The second learns the fusion with the first round's output after edge refinement, which adds thin
    parts and removes shadows. The same refined pseudo-labels are also diffused within each keyframe.
    """

    relative_cost: ClassVar[float] = 1.0

    max_keyframes: int = 48
    """Maximum number of evenly spaced keyframes that the head is trained on."""
    first_threshold: float = 0.45
    """Patches whose fused probability exceeds this are the foreground of the first round."""
    refinement: Refinement = field(default_factory=lambda: LearnedRefinement(min_side_px=0))
    """Refines the pseudo-labels of the second round."""
    diffusion: FeatureDiffusion = field(
        default_factory=lambda: FeatureDiffusion(temperature=0.17, is_centred=True, threshold=0.33)
    )
    """Spreads these pseudo-labels to similar patches."""
    weight: float = 2.0
    """Weight of each cue; objectness has 1."""
    num_steps: int = 40
    """Number of AdamW updates in each round."""
    batch_size: int = 6
    """Keyframes per update."""
    learning_rate: float = 2e-3
    """Initial rate of the cosine schedule."""
    seed: int = 0
    """Seeds the sampling and the dropout."""

    def run(self, chunk: Chunk) -> None:
        """Train the head and apply it to all keyframes. Does nothing unless ``ObjectnessPrior`` found keyframes."""
        keyframes, network = chunk.keyframes, chunk.networks.objectness
        if keyframes is None or network is None:
            return
        motion, weight = chunk.cues["motion"]
        reliability = torch.as_tensor(weight).expand(len(motion))[keyframes.indices]
        priors = [*keyframes.cues.values(), Cue(motion[keyframes.indices], reliability)]
        features, rois = keyframes.features, keyframes.rois
        chosen = torch.linspace(0, len(rois) - 1, min(len(rois), self.max_keyframes)).round().long()

        def cue(patches: Tensor) -> Cue:
            return Cue(paste_masks(patches, rois, motion.shape[1:]), self.weight)

        def learned(labels: Tensor) -> Cue:
            head = self.fine_tune(network().head, features[chosen], labels[chosen], reliability[chosen])
            with torch.no_grad():
                return cue(head(features).sigmoid())

        fused = [crop_mask(mask, roi, features.shape[-2:]) for mask, roi in zip(logit_mean(priors), rois, strict=True)]
        first = learned((torch.stack(fused) > self.first_threshold).float())
        labels = self._refined_labels(keyframes, logit_mean([*priors, first]), chunk.networks)
        keyframes.cues["self-training"] = learned(labels)
        keyframes.cues["diffusion"] = cue(self.diffusion.diffuse(labels, features))
        chunk.on_progress(1.0)

    def fine_tune(
        self,
        pretrained: ObjectnessHead,
        features: Float[Tensor, "n c rows columns"],
        labels: Float[Tensor, "n rows columns"],
        weights: Float[Tensor, " n"],
    ) -> ObjectnessHead:
        """Return a fine-tuned copy of the head. Keyframes are sampled in proportion to ``weights``."""
        head, generator = deepcopy(pretrained).train().requires_grad_(True), torch.Generator().manual_seed(self.seed)

        def loss_at_step(_: int) -> Tensor:
            batch = torch.multinomial(weights, self.batch_size, replacement=True, generator=generator)
            return mask_loss(head(features[batch]).float().sigmoid(), labels[batch].to(features.device))

        with seeded(self.seed, features.device):
            fit(head.parameters(), loss_at_step, num_steps=self.num_steps, learning_rate=self.learning_rate)
        return head.eval()

    def _refined_labels(
        self, keyframes: Keyframes, masks: Float[Tensor, "n h w"], networks: Networks
    ) -> Float[Tensor, "n rows columns"]:
        """Refine the masks, and average their ROIs onto the patch grid."""
        refinement, refiner = self.refinement, networks.refiner

        def refine(number: int) -> Tensor:
            image = decode_jpeg(keyframes.jpegs[number])
            return refinement.refine(image, resize_mask(masks[number], image.shape[:2]), refiner)

        def label(number: int, refined: Tensor) -> Tensor:
            return crop_mask(refined, keyframes.rois[number], keyframes.features.shape[-2:])

        if isinstance(refinement, LearnedRefinement) and refiner is not None and uses_batches(networks.device):
            frames = zip(map(decode_jpeg, keyframes.jpegs), masks, strict=True)
            groups = batches(frames, lambda frame: batch_size(networks.device, frame[0].shape, max_pixels=2**23))
            refined = (mask for group in groups for mask in refinement.refine_batch(group, refiner))
            return torch.stack([label(*each) for each in enumerate(refined)])
        return torch.stack(list(in_parallel(lambda number: label(number, refine(number)), range(len(masks)))))
