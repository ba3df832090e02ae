"""What one worker does: optimiser steps, their metrics and checkpoints, and the choice of foreground segments."""

from tasks.training.loop._loop import ProgressCallback, WorkerContext, training_loop
from tasks.training.loop._roles import ClipProbe, find_roles, foreground_of, probe_clip, probe_clips
from tasks.training.loop._step import build_optimiser, learning_rate_at, train_step

__all__ = [
    "ClipProbe",
    "ProgressCallback",
    "WorkerContext",
    "build_optimiser",
    "find_roles",
    "foreground_of",
    "learning_rate_at",
    "probe_clip",
    "probe_clips",
    "train_step",
    "training_loop",
]
