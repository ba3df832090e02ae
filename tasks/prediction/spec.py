"""The picklable description of a predictor, from which every caller and every worker loads its networks."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

from model.optical_flow.estimator import OpticalFlowEstimator
from model.video import presets
from model.video.kinds import UNKNOWN, KindPrototypes
from model.video.predictor import VideoPredictor
from model.video.presets import PredictorConfig
from model.video.tracking.identities import TrackFilter
from tasks.base.errors import InputError
from tasks.base.options import ObjectOptions, check_max_pixels
from tasks.base.release import RELEASE
from tasks.compute.shares import Needs
from tasks.footage.frames import DecodeOptions
from tasks.footage.search import FootageItem
from tasks.prediction.networks import build_predictor, choose_preset
from tasks.registry.digest import describe_networks, values_of
from tasks.registry.model_files import LoadedModel, ModelFiles, load_model, read_model_files
from tasks.training.adaptation import AdaptationOptions, AdaptationRecord, ClipAdapter
from tasks.weights.optical_flow import build_estimator, uses_device

_MEMORY = 3.5e9  # peak bytes for a minute of 1080p
_GPU_FRACTION = 0.25  # decoding, DIS, the dense CRF and writing run on the CPU, so several clips can share a GPU


@dataclass(frozen=True, kw_only=True)
class PredictorSpec:
    """A preset, a model and the user's options.

    Attributes:
        shipped: the preset as ``choose`` returned it. Only while ``preset`` equals it does the name identify it.
        folder: of the model; None selects the bundled motion network.
        reference: the model's name in the provenance of masks; its folder if None.
        limits: for small and short tracks; None keeps the preset's.
        max_pixels: the resolution at which a static camera is analysed; None keeps the preset's.
        estimator: name of the optical flow estimator; ``auto`` is the preset's, and None computes no flow.
        weights: of the estimator, in place of its default ones.
        adaptation: fine-tunes a fresh copy of the model on each clip.
        names_kinds: whether a model's kinds are given to its objects, which only the masks' users need.
        files: the contents of ``folder``; see ``for_workers``.
    """

    preset: PredictorConfig = presets.TRAINED_METHOD
    shipped: PredictorConfig | None = None
    folder: str | None = None
    reference: str | None = None
    limits: ObjectOptions | None = None
    max_pixels: int | None = None
    estimator: str | None = "auto"
    weights: str | None = None
    adaptation: AdaptationOptions | None = None
    names_kinds: bool = True
    files: ModelFiles | None = None

    def __post_init__(self) -> None:
        if self.max_pixels is not None:
            self.preset.with_max_pixels(check_max_pixels(self.max_pixels))

    @classmethod
    def choose(
        cls, folder: str | None = None, reference: str | None = None, *, max_pixels: int | None = None, **flags: Any
    ) -> PredictorSpec:
        """Describe the model in ``folder``, or the default pipeline. ``flags`` are the options of ``choose_preset``."""
        preset = choose_preset(folder, **flags)
        return cls(preset=preset, shipped=preset, folder=folder, reference=reference, max_pixels=max_pixels)

    @property
    def config(self) -> PredictorConfig:
        """The preset with the user's limits and resolution."""
        preset = self.preset.with_max_pixels(self.max_pixels) if self.max_pixels else self.preset
        if self.limits is None:
            return preset
        limits = TrackFilter(min_area_fraction=self.limits.min_size, min_seconds=self.limits.min_seconds)
        return replace(preset, track_filter=limits)

    @property
    def identity(self) -> dict[str, Any]:
        """What the user asked for besides the model. Unlike ``digest``, it stays the same after an upgrade."""
        limits = self.limits or ObjectOptions()
        tuning = self.adaptation
        return {
            "preset": self.preset.name,
            "changed_preset": None if self.preset == self.shipped else values_of(self.config),
            "crf": self.preset.crf,
            "min_size": limits.min_size,
            "min_seconds": limits.min_seconds,
            "estimator": self.estimator_name,
            "adaptation": tuning and (tuning.num_steps, tuning.learning_rate, tuning.max_pairs, tuning.max_side),
            **({"max_pixels": self.max_pixels} if self.max_pixels else {}),
            **({"only": sorted(limits.only)} if limits.only else {}),
        }

    @cached_property
    def digest(self) -> str:
        """SHA-256 of all that decides the masks: the release, the preset's values and the weights that it runs."""
        name = self.estimator_name
        estimator = build_estimator(name, self.weights) if name else None
        return _digest(self, self.files or read_model_files(self.folder), estimator)

    @property
    def estimator_name(self) -> str | None:
        """Name of the optical flow estimator that ``load`` builds."""
        return self.preset.flow.estimator if self.estimator == "auto" else self.estimator

    @property
    def needs(self) -> Needs:
        """The resources of one worker. A neural flow estimator or fine-tuning needs a whole GPU."""
        fills_gpu = self.adaptation is not None or uses_device(self.estimator_name or "dis")
        return Needs(memory=_MEMORY, gpu=1 if fills_gpu else _GPU_FRACTION)

    def for_workers(self) -> PredictorSpec:
        """Return the description with the model's files, since Ray workers may share no disk with the driver."""
        return replace(self, files=self.files or read_model_files(self.folder))

    def load(self, device: str = "cpu", model: LoadedModel | None = None) -> LoadedPredictor:
        """Load the networks onto a device. A ``model`` that is in memory already takes the place of ``folder``."""
        model = model or load_model(self.files or self.folder, device=device)
        name = self.estimator_name
        estimator = build_estimator(name, self.weights, device=device) if name else None
        used = model if self.names_kinds else replace(model, kinds=None)
        networks = build_predictor(self.config, used, estimator, device).networks
        return LoadedPredictor(
            spec=self,
            model=model,
            predictor=VideoPredictor(self.config, networks, wanted_kinds(self.limits, used.kinds)),
            adapter=ClipAdapter(model, estimator, self.adaptation, device=device) if self.adaptation else None,
        )


@dataclass(frozen=True, kw_only=True)
class LoadedPredictor:
    """The networks of a ``PredictorSpec`` in this process."""

    spec: PredictorSpec
    model: LoadedModel
    predictor: VideoPredictor
    adapter: ClipAdapter | None = None

    @cached_property
    def digest(self) -> str:
        """``PredictorSpec.digest`` of the loaded networks, which need not be in any folder."""
        return _digest(self.spec, self.model, self.predictor.networks.flow_estimator)

    def with_limits(self, limits: ObjectOptions) -> LoadedPredictor:
        """Return the same networks with other limits for small and short tracks."""
        spec = replace(self.spec, limits=limits)
        only = wanted_kinds(limits, self.model.kinds)
        return replace(self, spec=spec, predictor=VideoPredictor(spec.config, self.predictor.networks, only))

    def for_clip(
        self, item: FootageItem, decode: DecodeOptions | None = None
    ) -> tuple[VideoPredictor, AdaptationRecord | None]:
        """Return the predictor for a clip, and the record of its adaptation if the description asks for one."""
        if self.adapter is None:
            return self.predictor, None
        method, record = self.adapter.adapt(item, decode)
        return self.predictor.with_segmenter(method), record


def wanted_kinds(limits: ObjectOptions | None, known: KindPrototypes | None) -> frozenset[str]:
    """Return ``limits.only`` as the model spells them. Raises InputError for a kind that it does not know."""
    if not (limits and limits.only):
        return frozenset()
    if known is None:
        raise InputError(
            f"only={','.join(limits.only)}: expected a model that knows kinds; train one by gwm retrain --labels, with "
            "class names in the labels"
        )
    names = (*known.names, UNKNOWN)
    spelt = {name.casefold(): name for name in names} | {name: name for name in names}
    if others := [name for name in limits.only if name.casefold() not in spelt]:
        raise InputError(f"only={','.join(others)}: expected some of the model's kinds, which are {', '.join(names)}")
    return frozenset(spelt.get(name) or spelt[name.casefold()] for name in limits.only)


def _digest(spec: PredictorSpec, model: LoadedModel | ModelFiles, estimator: OpticalFlowEstimator | None) -> str:
    config = spec.config
    networks = describe_networks(config, model.experiment.method, model.weights_sha256, model.roles)
    flow = (estimator.name, estimator.weights_sha256) if estimator and config.pipeline.uses_flow else None
    kinds = [model.kinds, spec.identity.get("only")] if model.kinds and spec.names_kinds else []
    described = (RELEASE, values_of((config, spec.adaptation)), networks, flow, *kinds)
    return hashlib.sha256(repr(described).encode()).hexdigest()
