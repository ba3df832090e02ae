"""The inputs and the result of a promotion decision, as its record stores them."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import fmean
from typing import Literal, get_args

from model.metrics.detection import BoxCounts

Measure = Literal["quality", "teacher", "fit", "motion", "coherence"]
"""``fit`` is mask quality without DINOv2. ``teacher``, ``motion`` and ``coherence`` occur only in old decisions."""

FootageKind = Literal["new cameras", "new footage", "earlier footage"]
"""What a clip is to the champion. Without a champion that was trained on the dataset, all footage is new."""

Purpose = Literal["champion", "cameras", "upgrade"]
"""What a comparison decides: which model is the champion, which one the cameras follow, or whether a champion that runs
inside the default pipeline stays after that has changed. In the last case, the champion has the challenger's place."""

MEASURES: dict[Measure, str] = {
    "quality": "mask quality",
    "teacher": "IoU with teacher masks",
    "fit": "fit to edges and motion",
    "motion": "IoU with motion masks",
    "coherence": "feature coherence",
}

ALL_FOOTAGE = "all"

_REPORTED_FIELDS = {
    "object_f1": "objects",
    "precision": "precision",
    "recall": "recall",
    "mask_quality": "agreement",
    "objects_per_frame": "objects_per_frame",
}


@dataclass(frozen=True, kw_only=True)
class MaskMeasures:
    """One model's measures on one clip: means over a few frames, each from 0 to 1.

    Attributes:
        agreement: The score of the model's foreground, which ``Evidence.reference`` names. It is negative if all
            masks are far from any object.
        empty: Fraction of frames whose mask is almost empty.
        full: Fraction of frames whose mask covers almost everything.
        instances: In old decisions, how well it detects the clip's objects in pasted crowds.
        objects: Its object F1; None in decisions before format 8.
        precision, recall: Of its boxes; None if it has no box or there is no object, and before format 9.
        objects_per_frame: The mean number of its boxes, which may exceed 1; None before format 9.
        split_per_frame, clutter_per_frame: Likewise, of the objects that it splits, and of its other false boxes.
            They are 0 before format 10.
    """

    agreement: float
    empty: float
    full: float
    instances: float | None = None
    objects: float | None = None
    precision: float | None = None
    recall: float | None = None
    objects_per_frame: float | None = None
    split_per_frame: float = 0.0
    clutter_per_frame: float = 0.0


@dataclass(frozen=True, kw_only=True)
class MeasuredClip:
    """The measures of all models on one clip.

    Attributes:
        rectangle: A trivial baseline, a rectangle in the centre of each frame.
        champion: The baseline, which may be a bundled model.
        likeness: IoU between the two models' foregrounds. It shows how much a promotion changes, and is not used in
            the decision.
        camera: Its name; None in the formats 6 to 8, unless students were compared.
        recording: The id of its video; None counts as a recording of its own.
        num_objects: The mean number of objects per frame in the reference; 0 before format 10.
    """

    clip: str
    challenger: MaskMeasures
    rectangle: MaskMeasures
    champion: MaskMeasures | None = None
    likeness: float | None = None
    camera: str | None = None
    recording: str | None = None
    footage: FootageKind = "new footage"
    num_objects: float = 0.0


@dataclass(frozen=True, kw_only=True)
class BenchmarkScores:
    """J of each annotated sequence, 0..1, with the foreground chosen without labels."""

    name: str
    challenger: Mapping[str, float]
    champion: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class LabelScores:
    """The boxes of both models in the frames that people have labelled.

    Attributes:
        challenger_has_learned, champion_has_learned: Whether each was trained on labels. ``Evidence.held_out`` says
            whether on others than these.
    """

    num_frames: int
    challenger: BoxCounts
    champion: BoxCounts
    challenger_has_learned: bool
    champion_has_learned: bool

    @property
    def gain(self) -> float:
        """In F1, as a mean over several thresholds of the IoU."""
        return self.challenger.mean_f1 - self.champion.mean_f1

    @property
    def standard_error(self) -> float:
        """The largest that a proportion of the labelled objects can have."""
        return 0.5 / math.sqrt(max(1, self.challenger.num_true))


@dataclass(frozen=True, kw_only=True)
class Evidence:
    """All inputs of a decision.

    Attributes:
        has_champion: False for the first model of a paper's preset, whose baseline does not take its place if it loses.
        clips: The clips that contain motion.
        held_out: Whether the clips were held out of training. A small dataset has too few, so all its clips are used;
            these reveal a collapsed model, but can not rank two models, since the challenger was trained on them.
        benchmark: Scores on labelled data, which take precedence over ``clips`` for ranking.
        labels: Scores on the dataset's labelled frames, which decide in place of ``clips``.
        degenerate: Fraction of the challenger's masks that are empty or full on any footage. If it is set,
            it alone decides whether the challenger has collapsed.
        reference: What ``clips`` are scored by.
        champion_is_teacher: The baseline is the default pipeline.
        champion_is_bundled: The baseline is the bundled real-time model.
        is_stand_in: In old decisions, that baseline stands in for a trained champion.
        is_faster: The challenger is a detector, and the trained model that it is compared with is a head or wider.
        is_streamed: Both models got the frames one at a time.
    """

    has_champion: bool
    clips: tuple[MeasuredClip, ...]
    held_out: bool = True
    benchmark: BenchmarkScores | None = None
    labels: LabelScores | None = None
    degenerate: float | None = None
    reference: Measure = "motion"
    champion_is_teacher: bool = False
    champion_is_bundled: bool = False
    is_stand_in: bool = False
    is_faster: bool = False
    is_streamed: bool = False
    purpose: Purpose = "champion"

    @property
    def challenges_trained(self) -> bool:
        """Whether a promotion would replace a trained model."""
        return self.is_stand_in or not (self.champion_is_teacher or self.champion_is_bundled)

    @property
    def baseline(self) -> str:
        """What the challenger is compared with, in words."""
        if self.champion_is_teacher:
            return "the default pipeline"
        if self.purpose == "cameras" and not self.champion_is_bundled:
            return "the cameras' model"
        return "the bundled model" if self.champion_is_bundled and not self.benchmark else "the champion"

    @property
    def measure(self) -> str:
        """What ``gains`` are measured in, in words."""
        if self.benchmark:
            return f"J on {self.benchmark.name}"
        return " averaged with ".join(dict.fromkeys(name for clip in self.clips for name in self.gains_of(clip)))

    @property
    def gains(self) -> list[float]:
        """The challenger's score minus the baseline's, on each labelled sequence or else on each clip."""
        if self.labels:
            return [self.labels.gain]
        if labelled := self.benchmark:
            return [j - labelled.champion[name] for name, j in labelled.challenger.items() if name in labelled.champion]
        return [self.gain_of(clip) for clip in self.clips if clip.champion]

    @property
    def groups(self) -> dict[FootageKind, list[MeasuredClip]]:
        """The clips that both models have segmented, by their kind of footage."""
        kinds: tuple[FootageKind, ...] = get_args(FootageKind)
        found = {kind: [clip for clip in self.clips if clip.champion and clip.footage == kind] for kind in kinds}
        return {kind: clips for kind, clips in found.items() if clips}

    def recording_gains(self, clips: Iterable[MeasuredClip]) -> list[float]:
        """Return the mean gain of each recording, because the excerpts of one recording are not independent."""
        gains = defaultdict[object, list[float]](list)
        for number, clip in enumerate(clips):
            gains[clip.recording or number].append(self.gain_of(clip))
        return list(map(fmean, gains.values()))

    def gain_of(self, clip: MeasuredClip) -> float:
        """Return the mean of ``gains_of``."""
        return fmean(self.gains_of(clip).values())

    def gains_of(self, clip: MeasuredClip) -> dict[str, float]:
        """Return the gain in each measure that a rule tests; since format 8 there is one."""
        if clip.champion is None:
            return {}
        gains = {MEASURES[self.reference]: clip.challenger.agreement - clip.champion.agreement}
        if clip.challenger.objects is not None and clip.champion.objects is not None:
            ((name, gain),) = gains.items()
            return {f"object F1 and {name}": (gain + clip.challenger.objects - clip.champion.objects) / 2}
        if clip.challenger.instances is not None and clip.champion.instances is not None:
            gain = clip.challenger.instances - clip.champion.instances
            gains["detection quality"] = gain if self.held_out else min(gain, 0.0)
        return gains

    @property
    def is_against_no_model(self) -> bool:
        """Whether the default pipeline has the champion's place, and is scored like the challenger."""
        return self.champion_is_teacher and self.reference != "teacher"

    def measures_by_camera(self) -> dict[str, dict[str, dict[str, float]]]:
        """Return mean measures by camera or ``ALL_FOOTAGE``, then by ``model`` and ``baseline``, and then by name."""
        cameras = sorted({clip.camera for clip in self.clips if clip.camera})
        parts = {name: [clip for clip in self.clips if clip.camera == name] for name in cameras}
        return {
            name: {
                "model": _means([clip.challenger for clip in clips]),
                "baseline": _means([clip.champion for clip in clips if clip.champion]),
            }
            for name, clips in {ALL_FOOTAGE: self.clips, **parts}.items()
            if clips
        }

    def metrics(self) -> dict[str, float]:
        """Return MLflow metrics such as ``gate/model/recall``, ``gate/gain`` and ``camera/NAME/baseline/recall``."""
        values = {
            f"{'gate' if camera == ALL_FOOTAGE else f'camera/{camera}'}/{model}/{name}": value
            for camera, models in self.measures_by_camera().items()
            for model, measures in models.items()
            for name, value in measures.items()
        }
        if self.labels:
            for model, counts in (("model", self.labels.challenger), ("baseline", self.labels.champion)):
                measures = {"f1": counts.f1(), "precision": counts.precision(), "recall": counts.recall()}
                values |= {f"labels/{model}/{name}": value for name, value in measures.items()}
        if self.gains:
            values["gate/gain"] = fmean(self.gains)
        return values


def _means(measures: Sequence[MaskMeasures]) -> dict[str, float]:
    values = {name: [getattr(each, field) for each in measures] for name, field in _REPORTED_FIELDS.items()}
    known = {name: [value for value in each if value is not None] for name, each in values.items()}
    return {name: fmean(each) for name, each in known.items() if each}


@dataclass(frozen=True, kw_only=True)
class GateRule:
    """The thresholds of a decision. They are recorded with it, so that a later release can replay it.

    Attributes:
        confidence: Of each bound of the interval.
        most_degenerate: Maximum fraction of empty or full masks on clips with motion.
        most_degenerate_anywhere: The same on arbitrary footage, where some empty masks may be correct.
        max_camera_loss: The largest mean loss of a promoted model in either measure, on a kind of footage, and on a
            camera or recording whose clips agree on it.
        min_veto_clips: A camera, a recording or a kind of new footage needs so many clips for such a loss to count.
        max_recording_loss: The largest loss on any camera or recording, however few clips it has.
        margin: A model is no worse only if its interval rules out a loss of this size.
        large_gain: A mean gain of this size counts even if it comes from few recordings, provided that the model is no
            worse.
        max_new_misses, max_new_splits, max_new_clutter: By how much each kind of error may rise, as a fraction of all
            objects. The score cannot tell what one kind costs a user against another, so no gain makes up for more.
        prior_spread, prior_weight: The t-test pools the standard deviation of the recordings' gains with this one,
            which has so many degrees of freedom.
        min_gain: The smallest mean difference that counts. It also covers the bias of a label-free score.
        num_draws, teacher_parity: Read only by the rule of the record formats 1 to 5.
    """

    confidence: float = 0.95
    most_degenerate: float = 0.5
    most_degenerate_anywhere: float = 0.95
    num_draws: int = 4000
    teacher_parity: float = 0.84
    max_camera_loss: float = 0.02
    min_gain: float = 0.005
    min_veto_clips: int = 3
    prior_spread: float = 0.02
    prior_weight: int = 2
    max_recording_loss: float = 0.25
    margin: float = 0.03
    large_gain: float = 0.05
    max_new_misses: float = 0.1
    max_new_splits: float = 0.3
    max_new_clutter: float = 0.15


@dataclass(frozen=True, kw_only=True)
class Decision:
    """Whether to promote, and the reason as a sentence with the numbers."""

    promote: bool
    reason: str
