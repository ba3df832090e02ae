"""Fusion: combines independent cues into one foreground."""

from __future__ import annotations

from dataclasses import dataclass

from model.video._chunk import Chunk, Stage
from model.video._masks import logit_mean, recentre


@dataclass(frozen=True, kw_only=True)
class Fusion(Stage):
    """Sets the foreground to the weighted mean of ``chunk.cues`` in logit space.

    A learned fusion of the same cues was 1.9 J worse.
    """

    threshold: float = 0.4
    """The mean that becomes probability 0.5. It is below 0.5 because thin and stationary parts score lower."""
    max_probability: float = 0.98
    """Cues are clamped to this probability and its complement, so that none has a veto."""

    def run(self, chunk: Chunk) -> None:
        """Fuse the cues. Without any, the foreground stays as it is."""
        if chunk.cues:
            chunk.set_foreground(recentre(logit_mean(chunk.cues.values(), self.max_probability), self.threshold))
