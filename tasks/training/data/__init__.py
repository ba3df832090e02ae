"""What a training reads: the split into training and held-out clips, sources of frame pairs, sampling and loading."""

from tasks.training.data._clip_samples import choose_pairs, clip_samples
from tasks.training.data._crowds import CrowdSample, crowd_loss, crowd_samples
from tasks.training.data._detector_episodes import DetectorEpisode, detector_loss
from tasks.training.data._episodes import DisturbedEpisode, Episode, play_frame
from tasks.training.data._keyframes import KeyframeReader
from tasks.training.data._loader import PairReader, Sample, TrainingLoader, require_flow
from tasks.training.data._sampling import random_seed_for
from tasks.training.data._selection import held_out, labelled_windows, percent_to_hold_out, shows_motion, training_clips
from tasks.training.data._sources import open_pairs, pin_dataset, scenes_for
from tasks.training.data._teachers import (
    TEACHERS,
    pinned_teacher,
    producer_key,
    teacher_files,
    teacher_key,
    unpinned_teacher,
)

__all__ = [
    "TEACHERS",
    "CrowdSample",
    "DetectorEpisode",
    "DisturbedEpisode",
    "Episode",
    "KeyframeReader",
    "PairReader",
    "Sample",
    "TrainingLoader",
    "choose_pairs",
    "clip_samples",
    "crowd_loss",
    "crowd_samples",
    "detector_loss",
    "held_out",
    "labelled_windows",
    "open_pairs",
    "percent_to_hold_out",
    "pin_dataset",
    "pinned_teacher",
    "play_frame",
    "producer_key",
    "random_seed_for",
    "require_flow",
    "scenes_for",
    "shows_motion",
    "teacher_files",
    "teacher_key",
    "training_clips",
    "unpinned_teacher",
]
