"""Per-clip self-training: a small head on DINOv2 learns from pseudo-labels of the clip itself."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor, nn

from model.fitting import fit, mask_loss, seeded
from model.masks.soft import crop_mask
from model.memory import return_free_memory
from model.methods.things import ObjectnessHead
from model.video.chunk import Chunk, Networks
from model.video.cues.objectness import ObjectnessPrior
from model.video.keyframes import Keyframes
from model.video.masks import Cue, logit_mean
from model.video.refinement import Refinement, View, refine_all


class _SharedDropout(nn.Dropout):
    """Dropout with one mask for the whole batch. Drawing one per keyframe would take half of the training time."""

    def forward(self, inputs: Tensor) -> Tensor:
        return inputs * super().forward(torch.ones_like(inputs[:1]))


def _view(chunk: Chunk, frame: int) -> View:
    near = () if chunk.is_stills else (frame - 1, frame + 1)
    return View(chunk.images[frame], [chunk.images[each] for each in near if 0 <= each < len(chunk)])


@dataclass(frozen=True, kw_only=True)
class SelfTraining:
    """Scores how much each patch of a keyframe resembles what moves in the chunk.

    A perceptron of 13 000 parameters is trained twice from random weights. It is too small to memorise errors that
    vary from frame to frame. The first round learns the fusion of motion and objectness, and so rejects stationary
    objects nearby. The second learns the fusion with the first round's output after edge refinement, which adds thin
    parts and removes shadows. The same refined pseudo-labels are also diffused within each keyframe.
    Without the second round, DAVIS scores the same, but camouflaged and pausing objects lose parts.
    """

    first_threshold: float = 0.45
    """Patches whose fused probability exceeds this are the foreground of the first round."""
    num_steps: int = 40
    """Number of AdamW updates in each round."""
    batch_size: int = 6
    """Keyframes per update."""
    learning_rate: float = 4e-3
    """Initial rate of the cosine schedule."""

    def cues(
        self,
        chunk: Chunk,
        keyframes: Keyframes,
        objectness: Cue,
        motion: Cue,
        prior: ObjectnessPrior,
        refinement: Refinement | None,
        networks: Networks,
    ) -> list[Cue]:
        """Return two cues of the keyframes: the trained head's output, and the diffused pseudo-labels.

        The refined masks themselves, as a third cue, cost 0.5 J.
        """
        features = keyframes.features
        with seeded(0):
            initial = ObjectnessHead(features.shape[1]).to(features.device)
        priors = [objectness, motion.at(keyframes.indices)]

        def learned(labels: Tensor) -> Cue:
            head = self.fine_tune(initial, features, labels, torch.as_tensor(priors[1].weight))
            logits = torch.empty_like(features[:, 0])
            with torch.no_grad():
                for part, batch in zip(logits.split(self.batch_size), features.split(self.batch_size), strict=True):
                    part[:] = head(batch)
            return_free_memory()
            return Cue(keyframes.to_masks(logits.sigmoid()), prior.weight)

        first = learned((keyframes.to_patches(logit_mean(priors)) > self.first_threshold).float())
        frames = zip((_view(chunk, index) for index in keyframes.indices), logit_mean([*priors, first]), strict=True)
        refined = zip(refine_all(refinement, frames, networks.refiner), keyframes.rois, strict=True)
        labels = torch.empty_like(keyframes.objectness)  # a list would fragment the heap
        for label, (mask, roi) in zip(labels, refined, strict=True):
            label[:] = crop_mask(mask, roi, label.shape)
        return [
            learned(labels),
            Cue(keyframes.to_masks(prior.diffusion.diffuse(labels, features, are_labels=True)), prior.weight),
        ]

    def fine_tune(
        self,
        pretrained: ObjectnessHead,
        features: Float[Tensor, "n c rows columns"],
        labels: Float[Tensor, "n rows columns"],
        weights: Float[Tensor, " n"],
    ) -> ObjectnessHead:
        """Return a fine-tuned copy of the head. Keyframes are sampled in proportion to ``weights``."""
        head = deepcopy(pretrained).requires_grad_(True)
        head.layers = nn.Sequential(*(_SharedDropout(x.p) if isinstance(x, nn.Dropout) else x for x in head.layers))
        head.train()

        def loss_at_step(_: int) -> Tensor:
            batch = torch.multinomial(weights, self.batch_size, replacement=True)
            return mask_loss(head(features[batch]).float().sigmoid(), labels[batch].to(features.device))

        with seeded(0, features.device):
            fit(head.parameters(), loss_at_step, num_steps=self.num_steps, learning_rate=self.learning_rate)
        return head.eval()
