"""The evidence for a student: the agreement of both models with its teacher, on the windows that it held out.

Motion masks miss the small objects of a static camera, and a thresholded difference to the background includes shadows,
so neither can rank students. The teacher's errors vary from frame to frame, and a student can not learn them. So the
student that agrees best with the teacher on unseen footage is usually the best one, even if it surpasses the teacher.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

import numpy as np
from jaxtyping import Bool

from model.methods import StudentConfig
from model.video import VideoPredictor
from tasks.dataset.pseudo_labels import Window, read_pseudo_labels
from tasks.distillation import agreement, comparison_windows, window_masks
from tasks.promotion._decide import MAX_AREA, Evidence, MaskMeasures, MeasuredClip
from tasks.registry import LoadedModel


def student_evidence(
    models: Sequence[LoadedModel], predictors: Sequence[VideoPredictor], on_progress: Callable[[int, int], None]
) -> Evidence:
    """Measure the challenger, which is a student, and the champion if there is a second model."""
    student = models[0].experiment.method
    assert isinstance(student, StudentConfig)
    windows, held_out = comparison_windows(models[0])
    clips = []
    for window in windows:
        clips.append(_measured(window, read_pseudo_labels(window, student.teacher) > 127, predictors))
        on_progress(len(clips), len(windows))
    return Evidence(
        clips=tuple(clips),
        held_out=held_out,
        has_champion=len(models) > 1,
        reference="teacher",
        champion_is_teacher=any(model.experiment.method.predicts_objectness for model in models[1:]),
    )


def _measured(window: Window, labels: Bool[np.ndarray, "t h w"], predictors: Sequence[VideoPredictor]) -> MeasuredClip:
    _, rows, columns = labels.shape
    challenger, *champion = (window_masks(predictor, window, (rows, columns)) for predictor in predictors)
    rectangle = np.zeros_like(labels)
    rectangle[:, rows // 4 : -(rows // 4), columns // 4 : -(columns // 4)] = True

    def measure(masks: Bool[np.ndarray, "t h w"]) -> MaskMeasures:
        return MaskMeasures(
            agreement=agreement(masks, labels),
            empty=float((labels.any((1, 2)) & ~masks.any((1, 2))).mean()),
            full=float((masks.mean((1, 2)) > MAX_AREA).mean()),
        )

    return MeasuredClip(
        clip=str(window),
        challenger=measure(challenger),
        rectangle=measure(rectangle),
        champion=measure(champion[0]) if champion else None,
        likeness=agreement(challenger, champion[0]) if champion else None,
    )
