"""Decides what a clip's result tells the user: why its masks may be wrong, and what the track filter removed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field

from model.video import presets
from model.video.foreground import is_hazy
from model.video.predictor import FramePrediction
from model.video.presets import DETECTOR
from model.video.tracking.identities import RemovedTracks, TrackFilter
from tasks.footage.frames import Frame
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation.results.write import ClipSummary

_MAX_LISTED_IDS = 20  # in a warning
_VISIBLE_CHANGE = 25.0  # of 255, between frames; compression alone changes a static scene by up to 15
_MAX_UNREMARKED_FRACTION = 0.1  # of the foreground, that the track filter may remove without a warning
_MAX_FLAGGED_FRACTION = 0.2  # of the frames, that ``ChunkResult.flagged_frames`` may count without a warning

_MIN_MASKED_FRACTION = 0.1  # of the frames; with fewer, a result is nearly empty

_MOVING_CAUSE = (
    "nothing moves clearly against the scene, as when an object fills the frame or the camera follows it: if more than "
    "the camera moves, "
)
_STATIC_CAUSE = (
    "the camera is static, and the change was taken for scenery such as water, plants or light: if the objects are "
    "only a few pixels wide, raise --max-pixels; otherwise "
)
_HAZY = (
    "no object was found, and the image has little contrast: if it shows faint objects, training on this footage may "
    "help (gwm retrain)"
)
_ADVICE = {
    presets.NO_FEATURES_QUICK.name: "run it again without --quick",
    **{
        preset.name: "run it again with --resting, which also segments stationary objects; for faint or unfamiliar "
        "objects, training on this footage may help (gwm retrain)"
        for preset in (presets.DEFAULT, presets.QUICK, presets.GUIDED, presets.GUIDED_QUICK)
    },
    **dict.fromkeys((presets.REALTIME.name, DETECTOR.name), "run it again without --model"),
}
UNCORRECTED = "segmented again without the earlier corrections: open and save it in gwm review to reapply them"


@dataclass
class Findings:
    """What the predictor reports while the frames of a clip pass: its distinct warnings, and the removed tracks."""

    warnings: list[str] = field(default_factory=list)
    removed: RemovedTracks = field(default_factory=RemovedTracks)
    change: float = 0.0
    """How much the image changes, of 255, according to the latest ``ClipChunk``."""
    is_hazy: bool = False
    """Whether the first frame is."""
    flagged_frames: Counter[str] = field(default_factory=Counter)
    num_segmented: int = 0
    usual_change: float = 0.0
    """The part of ``change`` that most frames show, without a slow drift such as that of the daylight."""
    has_static_camera: bool = False
    """According to the latest chunk."""

    def collect(self, frames: Iterable[tuple[Frame, FramePrediction]]) -> Iterator[tuple[Frame, FramePrediction]]:
        """Yield the frames unchanged."""
        chunk = None
        for frame, prediction in frames:
            if chunk is None:
                self.is_hazy = is_hazy(frame.image)
            if prediction.chunk is not chunk:
                chunk = prediction.chunk
                self.warnings += [chunk.warning] if chunk.warning and chunk.warning not in self.warnings else []
                self.flagged_frames.update(chunk.flagged_frames)
                self.num_segmented += len(chunk.segments)
                self.has_static_camera = chunk.has_static_camera
            self.removed = prediction.removed
            yield frame, prediction

    def warning(self, limits: TrackFilter) -> str | None:
        """Return all warnings as one text, with what ``limits`` removed if that is much; None if there is none."""
        removed = self.removed
        is_much = removed.small_area + removed.short_area > _MAX_UNREMARKED_FRACTION * removed.found_area
        flagged = [text for text, n in self.flagged_frames.items() if n > _MAX_FLAGGED_FRACTION * self.num_segmented]
        return "; ".join([*self.warnings, *flagged, *(removal_notices(removed, limits) if is_much else ())]) or None


def removal_notices(removed: RemovedTracks, limits: TrackFilter) -> list[str]:
    """Return a sentence for each limit that removed tracks: how much it removed, and how to keep them."""
    kinds = (
        ("--min-size", limits.min_area_fraction, "small", removed.num_small, removed.small_area),
        ("--min-seconds", limits.min_seconds, "short-lived", removed.num_short, removed.short_area),
    )
    return [
        f"{option} {limit:g} removed {count} {adjective} object{'s' * (count > 1)}, "
        f"{100 * area / removed.found_area:.3g} % of the foreground: {option} 0 keeps {'them' if count > 1 else 'it'}"
        for option, limit, adjective, count, area in kinds
        if count
    ]


def removal_record(removed: RemovedTracks) -> dict[str, dict[str, float]]:
    """Return ``removed`` of ``result.json``: by limit, the number of objects and their fraction of the foreground."""
    total = removed.found_area or 1.0
    return {
        "min_size": {"objects": removed.num_small, "fraction": removed.small_area / total},
        "min_seconds": {"objects": removed.num_short, "fraction": removed.short_area / total},
    }


def absent_objects_warning(summary: ClipSummary, absent: Collection[int]) -> str:
    """Return the warning for ids of ``--object`` that the clip does not have."""
    present = ", ".join(str(each.id) for each in summary.objects) or "none"
    if len(summary.objects) > _MAX_LISTED_IDS:
        present = f"{len(summary.objects)} objects, which its result.json lists"
    return f"no object {', '.join(map(str, sorted(absent)))} to show: this clip has {present}"


def empty_result_warning(summary: ClipSummary, findings: Findings, spec: PredictorSpec) -> str | None:
    """Return the likely cause and what to try, if a result is empty or nearly so although the frames change."""
    if summary.mean_share == 0 and summary.kind == "image" and spec.reference is None:
        return "a single image shows no motion: if it is a frame of a video, name the folder of its frames"
    if summary.mean_share > 0:
        num_masked = sum(share > 0 for share in summary.shares)
        if findings.usual_change < _VISIBLE_CHANGE or num_masked >= _MIN_MASKED_FRACTION * len(summary.shares):
            return None
        outcome = f"only {num_masked} of {len(summary.shares)} frames have an object"
    elif findings.change < _VISIBLE_CHANGE:
        return _HAZY if findings.is_hazy and spec.reference is None else None
    else:
        outcome = "no object was found"
    cause = _STATIC_CAUSE if findings.has_static_camera else _MOVING_CAUSE
    advice = _ADVICE.get(
        spec.preset.name.removesuffix("-sam2").removesuffix("-subject"),
        "train a model on such footage and name it with --model",
    )
    return f"{outcome} although the image changes; {cause}{advice}"
