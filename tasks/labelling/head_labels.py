"""Lets a trained head label the windows in which the teacher has found little, for the detector that follows it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from tasks.base.errors import StorageError
from tasks.base.settings import Settings
from tasks.dataset.keyframes import evict
from tasks.dataset.pseudo_labels import label_file, read_pseudo_labels
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import Window, count_frames
from tasks.labelling.cache import label_windows
from tasks.prediction.networks import preset_of_method
from tasks.prediction.spec import PredictorSpec
from tasks.promotion.compare import windows_to_measure
from tasks.registry.model_files import read_model_files
from tasks.training.data.selection import shows_motion
from tasks.training.data.teachers import HEAD_PREFIX, head_key, teacher_key
from tasks.training.plans import TrainingPlan

_BUDGET = 0.1  # of teacher.max_frames; a head changes every night, so its labels are not reused
_MAX_FOUND = 0.5  # of the frames of a window


def label_with_head(
    model_uri: str,
    plan: TrainingPlan,
    datasets: Sequence[DatasetPin],
    settings: Settings,
    on_progress: Callable[[int, int], None],
) -> str:
    """Store the pseudo-labels that are missing, delete those of earlier heads, and return their key."""
    assert plan.teacher
    files = read_model_files(model_uri)
    key = head_key(files.weights_sha256)
    windows = list[Window]()
    for window in plan.windows(datasets).training:
        if count_frames(windows) < _BUDGET * plan.max_frames and _is_unexplained(window, teacher_key(plan.teacher)):
            windows.append(window)
    for root in {label_file(window, key).parent.parent for window in windows}:
        with suppress(StorageError):  # another training was faster
            earlier = (each for each in root.list_folders() if each.name.startswith(HEAD_PREFIX) and each.name != key)
            evict((file for folder in earlier for file in folder.list()), num_kept=0)
    spec = PredictorSpec(preset=preset_of_method(files.experiment.method), files=files)
    label_windows(windows, spec, key, windows_to_measure(plan, datasets), settings, on_progress)
    return key


def _is_unexplained(window: Window, teacher: str) -> bool:
    has_objects = read_pseudo_labels(window, teacher).max((1, 2)) > 127
    return len(window.frames) > 1 and has_objects.mean() <= _MAX_FOUND and shows_motion(window)
