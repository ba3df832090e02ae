"""Trains a detector in rounds. Each later round learns from the tracks of the network that the last one has left.

That network is checkpointed beside the weights, so the labels of a round can be made again after an interruption.
The workers share the windows among themselves, and exchange what they have labelled.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from copy import deepcopy
from functools import cached_property, partial
from itertools import chain, pairwise
from typing import TypeVar

import cv2
import numpy as np
import torch
from torch import Tensor, nn
from torch import distributed as dist
from torch.utils.data import DataLoader, Dataset

from model.masks.shapes import Image
from model.methods.detector import NUM_SCENES, Detector, DetectorConfig, FrameDetector
from model.metrics.detection import BoxCounts
from model.networks.small_unet import folded
from model.types import LossTerms
from tasks.base.errors import ConfigError, DatasetError
from tasks.compute.allocation import num_cpus
from tasks.dataset.annotations import AnnotatedFrame
from tasks.dataset.keyframes import split_keyframes
from tasks.dataset.windows import Window, WindowSample, count_frames, spread
from tasks.experiment.config import OptimisationConfig
from tasks.training.data.loader import Sample
from tasks.training.detector import calibration
from tasks.training.detector.annotated import AnnotatedWindow
from tasks.training.detector.calibration import is_new_camera, remember_field
from tasks.training.detector.labels import LabelledWindow, Teachers
from tasks.training.detector.samples import RoundMaterial, WindowLabels, compose, of_all_workers
from tasks.visualisation.pictures import contact_sheet, overlay

logger = logging.getLogger(__name__)

_Item = TypeVar("_Item")
_Result = TypeVar("_Result")

_NUM_KEYFRAMES = 400  # at least, if the footage has twice as many frames
_STRIDES = (2, 8)
_MAX_CALIBRATION_WINDOWS = 48
_MAX_LOADERS = 12
_SPECK = 0.6  # of the size of a small object
_NUM_PICTURED = 6

NO_OBJECTS = (
    "no object of the teacher lasts for 8 frames with a steady size, so a detector has nothing to learn from: "
    "check the masks with gwm segment, and add footage in which the objects move"
)


class _Batches(Dataset[Sample]):
    """The samples of one worker, by step."""

    def __init__(self, material: RoundMaterial, side_px: int, seed: int, places: range) -> None:
        self._compose = partial(compose, material, side_px)
        self._seed = seed
        self._places = places

    def __getitem__(self, step: int) -> Sample:
        samples = [self._compose(np.random.default_rng((self._seed, step, place))) for place in self._places]
        return {name: torch.from_numpy(np.stack([each[name] for each in samples])) for name in samples[0]}


class DetectorRounds(nn.Module):
    """The training wrapper of a detector. ``finish`` must follow the last step."""

    def __init__(
        self,
        detector: Detector,
        sample: WindowSample,
        teachers: Teachers,
        annotated: Mapping[Window, Sequence[AnnotatedFrame]] | None = None,
        fraction: float = 0.0,
    ) -> None:
        """``annotated`` are the frames that people have labelled, which get ``fraction`` of the samples.

        Raises DatasetError if neither they nor the pseudo-labels have an object.
        """
        super().__init__()
        self._annotated = annotated or {}
        self._fraction = fraction
        max_pixels = detector.config.max_pixels
        resolution = calibration.labelled_resolution(self._annotated, max_pixels)
        resolution = resolution or calibration.choose_resolution(sample.training, teachers, max_pixels)
        if resolution is None:
            raise DatasetError(NO_OBJECTS)
        detector.max_pixels.fill_(resolution.max_pixels)
        self.detector = detector
        self._labeller = (deepcopy(detector),)  # in a tuple, so that it is no submodule
        self._resolution = resolution
        self._sample = sample
        self._teachers = teachers
        self._stride = _stride(sample)
        self._material: RoundMaterial | None = None

    @property
    def labeller(self) -> Detector:
        """The detector at the start of the present round, which a checkpoint must hold."""
        return self._labeller[0]

    @cached_property
    def _alike(self) -> set[Window]:
        """The windows of the sample for which the labelled frames speak."""
        device = str(self.detector.threshold.device)
        return (
            calibration.resembling(self._sample.training, list(self._annotated), device) if self._annotated else set()
        )

    def batches(
        self, config: OptimisationConfig, start_step: int, rank: int = 0, world_size: int = 1
    ) -> Generator[tuple[int, Sample]]:
        """Yield each step with this worker's batch. A round is labelled when its first batch is taken."""
        size = config.global_batch_size
        if size < world_size:
            raise ConfigError(
                f"global_batch_size={size} can not be shared by {world_size} workers; expected a sample for each"
            )
        settings = self.detector.config
        bounds = [config.num_steps * number // settings.num_rounds for number in range(settings.num_rounds + 1)]
        for first, stop in pairwise(bounds):
            if not (steps := range(max(first, start_step), stop)):
                continue
            if steps.start == first:
                self.labeller.load_state_dict(self.detector.state_dict())
            self._material = None  # frees its file before the next one is written
            self._material = self._label(folded(self.labeller.network), is_first=not first)
            yield from zip(steps, self._loader(config.seed, range(rank, size, world_size), steps), strict=True)

    def forward(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the detector's loss."""
        return self.detector.training_loss(batch, progress)

    def after_step(self) -> None:
        """Forward the hook to the detector."""
        self.detector.after_step()

    def finish(self) -> None:
        """Store the field, choose the threshold, and test the detector on the held-out cameras that it has not seen.

        The threshold is chosen on the frames that were trained on, because the gate scores the others.
        """
        detector = self.detector
        remember_field(detector, [*spread(list(self._annotated), NUM_SCENES // 4), *self._sample.training])
        detector.scenery.holds_on_same_setup.fill_(bool(self._annotated))
        network = folded(detector.network)

        def score(window: Window) -> calibration.WindowScores:
            count = _num_trained(window) if window in self._sample.training else len(window.frames)
            labelled = self._open(window, len(window.frames), network)
            return calibration.window_scores(labelled.judged, labelled.teacher, range(count))

        def count(window: Window) -> list[BoxCounts]:
            return self._open_annotated(window).counts(network, calibration.THRESHOLDS)

        if self._annotated:
            excerpts = spread(list(self._annotated), _MAX_CALIBRATION_WINDOWS)
            threshold = calibration.labelled_threshold(_shared(count, excerpts))
        else:
            trained = self._sample.training[:_MAX_CALIBRATION_WINDOWS]
            threshold = calibration.choose_threshold(list(_shared(score, trained)))
        detector.threshold.fill_(threshold)
        recordings = {each.clip.video_id: each for each in self._sample.held_out if is_new_camera(each, detector)}
        unseen = list(_shared(score, list(recordings.values())[:_MAX_CALIBRATION_WINDOWS]))
        detector.scenery.holds_on_new_cameras.fill_(calibration.matches_teacher(unseen, threshold))

    @torch.no_grad()
    def picture(self) -> Image:
        """Draw a few fixed samples with their labels and with the detector's foreground."""
        assert self._material
        batch = _Batches(self._material, self.detector.config.crop_px, 0, range(_NUM_PICTURED))[0]
        device = self.detector.threshold.device
        found = self.detector.network.find(*(batch[name].to(device) for name in ("image", "plate", "tone")))
        samples = zip(batch["image"].numpy(), batch["mask"].numpy(), found.logits.cpu().numpy() > 0, strict=True)
        rows = [[image, overlay(image, label), overlay(image, mask)] for image, label, mask in samples]
        return contact_sheet(rows, height=self.detector.config.crop_px)

    def _label(self, network: FrameDetector, *, is_first: bool) -> RoundMaterial:
        """Where labelled frames show what the user wants, they replace the teacher and the rules of motion."""

        def label(window: Window) -> WindowLabels:
            labelled = self._open(window, _num_trained(window), None if is_first else network)
            return labelled.keyframes(), labelled.cut_outs()

        def own(window: Window) -> WindowLabels:
            return self._open_annotated(window).labelled(network)

        def tracked(window: Window) -> WindowLabels:
            count = len(window.frames) if window in self._annotated else _num_trained(window)
            return self._open_annotated(window).tracked(network, count, self._stride), []

        excerpts = list(self._annotated)
        windows = self._sample.training
        alike = self._alike
        covered = {(each.clip.video_id, each.clip.num_frames) for each in excerpts if not each.clip.shot}
        further = [it for it in windows if it in alike and (it.clip.video_id, it.clip.num_frames) not in covered]
        followed = [] if is_first else [*(each for each in excerpts if len(each.frames) > 1), *further]
        others = [each for each in windows if each not in alike]
        labelled = chain(_shared(own, excerpts), _shared(tracked, followed), _shared(label, others))
        material = RoundMaterial(labelled, sum(map(len, self._annotated.values())), self._fraction)
        if not material.num_labels:
            raise DatasetError(NO_OBJECTS)
        logger.info("%d labels in %d keyframes", material.num_labels, len(material))
        return material

    def _open_annotated(self, window: Window) -> AnnotatedWindow:
        return AnnotatedWindow(window, self._resolution.max_pixels, self._annotated.get(window, ()))

    def _open(self, window: Window, num_labelled: int, network: FrameDetector | None) -> LabelledWindow:
        max_pixels, small_px = self._resolution
        labelled = LabelledWindow(window, self._teachers, max_pixels, range(0, num_labelled, self._stride))
        if network is not None:
            labelled.add_tracks(network, _SPECK * small_px)
        return labelled

    def _loader(self, seed: int, places: range, steps: range) -> Iterator[Sample]:
        """A CPU spends a tenth of a step on its batch. A GPU needs processes that compose the next ones meanwhile."""
        assert self._material
        batches = _Batches(self._material, self.detector.config.crop_px, seed, places)
        if self.detector.threshold.device.type == "cpu":
            return map(batches.__getitem__, steps)
        num_workers = min(_MAX_LOADERS, num_cpus() // max(1, torch.cuda.device_count()))
        return iter(
            DataLoader(
                batches,
                batch_size=None,
                sampler=steps,
                num_workers=max(1, num_workers),
                multiprocessing_context="fork",  # the material's file has no name
                worker_init_fn=lambda _: cv2.setNumThreads(0),
                pin_memory=torch.cuda.is_available(),
            )
        )


def has_labels(sample: WindowSample, teachers: Teachers, config: DetectorConfig) -> bool:
    """Return whether the first round would have anything to learn from."""
    if (resolution := calibration.choose_resolution(sample.training, teachers, config.max_pixels)) is None:
        return False
    return any(
        LabelledWindow(
            window, teachers, resolution.max_pixels, range(0, _num_trained(window), _stride(sample))
        ).has_labels
        for window in sample.training
    )


def _stride(sample: WindowSample) -> int:
    return int(np.clip(count_frames(sample.training) // _NUM_KEYFRAMES, *_STRIDES))


def _num_trained(window: Window) -> int:
    """Return how many of a window's first frames are trained on. The gate scores the others."""
    held_out = split_keyframes(window)[1]
    return window.frames.index(held_out[0]) if held_out else len(window.frames)


def _shared(function: Callable[[_Item], _Result], items: Sequence[_Item]) -> Iterator[_Result]:
    """Yield the result of every item on every worker, each of which computes its part."""
    rank, count = (dist.get_rank(), dist.get_world_size()) if dist.is_initialized() else (0, 1)
    for start in range(0, len(items), count):
        own = items[start : start + count][rank:][:1]
        yield from (result for each in of_all_workers(list(map(function, own))) for result in each)
