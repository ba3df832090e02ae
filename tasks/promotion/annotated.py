"""The comparison of two models on the frames that people have labelled."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from model.masks.shapes import Ids
from model.metrics.detection import BoxCounts
from tasks.annotations.ingest import MIN_TO_HOLD_OUT
from tasks.dataset.annotations import AnnotatedFrame, by_excerpt, match_annotations, read_annotations
from tasks.dataset.catalog import open_dataset
from tasks.dataset.snapshot import DatasetPin
from tasks.dataset.windows import spread
from tasks.promotion.excerpts import Excerpt, Segmented

_MAX_EXCERPTS = 48


class ScoredFrame(NamedTuple):
    """A labelled frame, and the objects that both models found in it."""

    frame: AnnotatedFrame
    excerpt: Excerpt
    challenger: Ids
    baseline: Ids

    def counts(self) -> tuple[BoxCounts, BoxCounts]:
        """Return those of the challenger and of the baseline."""
        own, other = (match_annotations(self.frame.objects, ids)[1].counts() for ids in self[2:])
        return own, other


def labelled_excerpts(
    pins: Sequence[DatasetPin], *, has_learned: bool, takes_all: bool
) -> dict[Excerpt, list[AnnotatedFrame]]:
    """Return the labelled frames that decide; none if the comparison is better made without labels.

    If a model ``has_learned`` from labels, these are the held-out frames, or else those that it was trained on: a
    measure without labels would count what the user has taught it as errors. Two label-free models have seen no
    label, but a handful of frames cannot rank them. ``takes_all`` adds the training frames to the held-out ones.
    """
    excerpts = dict[Excerpt, list[AnnotatedFrame]]()
    labels = {pin.uri: read_annotations(open_dataset(pin.uri, pin.version)) for pin in pins}
    everything = [each for frames in labels.values() for each in frames]
    if not has_learned and len(everything) < MIN_TO_HOLD_OUT:
        return excerpts
    is_split = has_learned and not takes_all and any(each.is_held_out for each in everything)
    for uri, frames in labels.items():
        for window, own in by_excerpt(uri, (each for each in frames if each.is_held_out or not is_split)).items():
            scored = tuple(each.index for each in own)
            labelled = replace(window, frames=range(scored[0], scored[-1] + 1))  # a stream can stop at its end
            excerpts[Excerpt(window=labelled, frames=window.frames, scored=scored)] = own
    return dict(spread(list(excerpts.items()), _MAX_EXCERPTS))


def scored_frames(
    excerpt: Excerpt, frames: Sequence[AnnotatedFrame], challenger: Segmented, baseline: Segmented
) -> list[ScoredFrame]:
    """Return the labelled frames of an excerpt with both models' objects."""
    places = (excerpt.tracked.index(each.index) for each in frames)
    return [
        ScoredFrame(each, excerpt, challenger.ids[place], baseline.ids[place])
        for each, place in zip(frames, places, strict=True)
    ]
