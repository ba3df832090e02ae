"""Per-clip self-training: fine-tunes the objectness head on pseudo-labels of the clip itself."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass, field
from typing import ClassVar

import torch
from jaxtyping import Float
from torch import Tensor

from model.fitting import fit, mask_loss, seeded
from model.methods import ObjectnessHead
from model.threads import mapped
from model.video._chunk import Chunk, Keyframes, Stage, decode_jpeg
from model.video._masks import Cue, logit_mean, resize_mask
from model.video._roi import crop_mask, paste_masks
from model.video.stages.refinement import CrfRefinement


@dataclass(frozen=True, kw_only=True)
class SelfTraining(Stage):
    """Adds the keyframe cue ``self-training``: how much each patch resembles the object that moves in this clip.

    The pseudo-labels are the fusion of motion and objectness, refined by a dense CRF. A copy of the objectness head,
    about 13 000 parameters, is trained on them. It is too small to memorise errors that vary from frame to frame.
    """

    relative_cost: ClassVar[float] = 1.0

    max_keyframes: int = 48
    """Maximum number of evenly spaced keyframes that get pseudo-labels."""
    refinement: CrfRefinement = field(default_factory=lambda: CrfRefinement(max_side_px=427))
    """Refines the pseudo-labels."""
    num_steps: int = 60
    """Number of AdamW updates."""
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
        fused = logit_mean([*keyframes.cues.values(), Cue(motion[keyframes.indices], reliability)])
        chosen = torch.linspace(0, len(fused) - 1, min(len(fused), self.max_keyframes)).round().long()
        labels = self._pseudo_labels(keyframes, fused, chosen.tolist())
        head = self.fine_tune(network().head, keyframes.features[chosen], labels, reliability[chosen])
        with torch.no_grad():
            masks = paste_masks(head(keyframes.features).sigmoid(), keyframes.rois, motion.shape[1:])
        keyframes.cues["self-training"] = Cue(masks)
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

    def _pseudo_labels(
        self, keyframes: Keyframes, masks: Float[Tensor, "n h w"], chosen: list[int]
    ) -> Float[Tensor, "m rows columns"]:
        """Refine the chosen masks, and average their ROIs onto the patch grid."""

        def label(number: int) -> Tensor:
            image = decode_jpeg(keyframes.jpegs[number])
            refined = self.refinement.refine(image, resize_mask(masks[number], image.shape[:2]))
            return crop_mask(refined, keyframes.rois[number], keyframes.features.shape[-2:])

        return torch.stack(list(mapped(label, chosen, torch.get_num_threads())))
