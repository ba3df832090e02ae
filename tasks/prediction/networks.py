"""Selects the preset for a model and the user's flags, and loads the networks that it needs."""

from __future__ import annotations

import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import torch

from model.errors import InputError
from model.methods.base import Method, MethodConfig
from model.methods.detector import DetectorConfig
from model.methods.first_student import FirstStudent
from model.methods.realtime import RealtimeModel, StudentConfig
from model.methods.things import Things
from model.networks.foreground_network import DetectorNetwork, ForegroundNetwork, InstanceNetwork
from model.networks.mask_refiner import MaskRefiner
from model.networks.small_unet import folded
from model.optical_flow.estimator import OpticalFlowEstimator
from model.video import presets
from model.video.chunk import Networks, Pipeline
from model.video.detection import Detection
from model.video.kinds import KindClassifier, KindPrototypes
from model.video.pipelines import Default, Guided
from model.video.predictor import VideoPredictor
from model.video.presets import DETECTOR, PredictorConfig
from model.video.refinement import CrfRefinement
from model.video.tracking.appearance import InstanceEmbedding
from model.video.tracking.sam2 import Sam2Tracking
from model.weights import load_state_dict
from tasks.base.errors import ConfigError, WeightsError
from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import (
    LoadedModel,
    load_model,
    load_motion_model,
    load_things_model,
    read_description,
    read_experiment,
)
from tasks.registry.registry import NO_MODEL, realtime_files
from tasks.storage.location import location
from tasks.weights.bundled import (
    CLOSE_UP_NETWORK,
    DETECTOR_NETWORK,
    FOLLOWING_NETWORK,
    GWM_MODEL,
    INSTANCE_NETWORK,
    MASK_REFINER,
    OBJECT_FEATURES,
    THINGS_MODEL,
)
from tasks.weights.catalogue import DINOV2_WEIGHTS, SAM2_WEIGHTS
from tasks.weights.features import load_dinov2, read_sam2
from tasks.weights.fetch import OnBytes, fetch_weights
from tasks.weights.optical_flow import build_estimator

logger = logging.getLogger(__name__)

_ALONE = {
    "segments": presets.TRAINED_METHOD,
    "coarse-segments": presets.REFINED_METHOD,
    "motion": presets.MOTION_MODEL,
}
_WITH_FLAGS = {  # indexed by resting, then by quick
    "objectness": ((presets.DEFAULT, presets.QUICK), (presets.DEFAULT_RESTING, presets.QUICK_RESTING)),
    "cue": ((presets.GUIDED, presets.GUIDED_QUICK), (presets.GUIDED_RESTING, presets.GUIDED_QUICK_RESTING)),
}


def choose_preset(
    folder: str | None = None,
    *,
    quick: bool = False,
    resting: bool = False,
    subject: bool = False,
    crf: str | None = None,
    sam2: bool = False,
    on_bytes: OnBytes | None = None,
) -> PredictorConfig:
    """Return the preset for the model in ``folder``, or the default pipeline for None.

    The default pipeline downloads DINOv2 on first use. If that fails, a warning is logged and a preset without features
    is returned.

    Args:
        folder: a model's folder.
        quick: trade accuracy for speed.
        resting: also segment objects that never move.
        subject: segment only the main subject of each shot.
        crf: name of the dense CRF parameters that refine the masks of a model.
        sam2: let SAM 2, which was trained on human masks, track the objects that the preset finds.
        on_bytes: receives the progress of the download.

    Raises:
        InputError: if ``quick``, ``resting`` or ``subject`` does not apply to the model, and for ``crf`` with ``sam2``.
        ConfigError, WeightsError: for ``resting`` without DINOv2, and for ``sam2`` without SAM 2.
    """
    if sam2:
        if crf:
            raise InputError(f"crf={crf} with sam2: the masks of SAM 2 skip the CRF, so leave one of the two out")
        preset = choose_preset(folder, quick=quick, resting=resting, subject=subject, on_bytes=on_bytes)
        fetch_weights(SAM2_WEIGHTS, on_bytes=on_bytes)
        tracking = Sam2Tracking(long_chunk_seconds=0.0) if quick else Sam2Tracking()
        return replace(preset, name=f"{preset.name}-sam2", sam2=tracking)
    if (resting or subject) and folder is None:
        _require_features("stationary objects are" if resting else "the main subject is", on_bytes)
    if subject:
        return _for_subject(choose_preset(folder, quick=quick, resting=resting, crf=crf, on_bytes=on_bytes))
    if folder is not None:
        experiment = read_experiment(location(folder))
        if resting and isinstance(experiment.method, DetectorConfig):
            choose_preset(resting=True, on_bytes=on_bytes)  # its fallback cannot apply the option without DINOv2
        return preset_of_model(experiment, quick=quick, resting=resting, crf=crf)
    if Settings().features == "auto":
        try:
            fetch_weights(DINOV2_WEIGHTS, on_bytes=on_bytes)
            return _WITH_FLAGS["objectness"][resting][quick]
        except WeightsError as error:
            logger.warning("continuing without DINOv2 features, so the masks will be coarser: %s", error)
    return presets.NO_FEATURES_QUICK if quick else presets.NO_FEATURES


def _for_subject(preset: PredictorConfig) -> PredictorConfig:
    if not isinstance(preset.pipeline, Default):
        raise InputError(
            f"subject does not apply to a model that runs as {preset.name}: expected a model of the preset gwm or "
            "things, or no model; leave one of the two out"
        )
    return preset.for_subject()


def _require_features(what: str, on_bytes: OnBytes | None) -> None:
    if Settings().features != "auto":
        raise ConfigError(f"GWM_FEATURES=none: {what} found by DINOv2 features, so set it to auto")
    fetch_weights(DINOV2_WEIGHTS, on_bytes=on_bytes)


def preset_of_model(
    experiment: ExperimentConfig, *, quick: bool = False, resting: bool = False, crf: str | None = None
) -> PredictorConfig:
    """Return the preset for a trained model. A head that has learned the main subject segments only that."""
    preset = preset_of_method(experiment.method, quick=quick, resting=resting, crf=crf)
    return preset.for_subject() if experiment.is_for_subject and isinstance(preset.pipeline, Default) else preset


def preset_of_method(
    method: MethodConfig, *, quick: bool = False, resting: bool = False, crf: str | None = None
) -> PredictorConfig:
    """Return the preset for a trained method. An objectness head replaces the bundled one in the default pipeline."""
    if method.predictor in _WITH_FLAGS:
        preset = _WITH_FLAGS[method.predictor][resting][quick]
        if isinstance(preset.pipeline, Guided) and not getattr(method, "learns_from_footage", True):
            # a head that only copied its teacher has not learned which scenery is none
            preset = preset.with_settings(model_proposals=preset.pipeline.proposals)
    elif isinstance(method, DetectorConfig):
        plain = presets.NO_FEATURES_QUICK if quick else presets.NO_FEATURES
        other = _WITH_FLAGS["objectness"][resting][quick] if Settings().features == "auto" else plain
        preset = DETECTOR.with_settings(
            fallback=other.pipeline, fallback_without_features=plain.pipeline, refinement=other.refinement
        )
        name = DETECTOR.name + "-quick" * quick + "-resting" * resting
        preset = replace(preset, name=name, supervised_teacher="SAM 2" if method.learned_from_sam2 else None)
    elif quick or resting:
        raise InputError(
            f"{'quick' if quick else 'resting'} does not apply to a model of the method {method.name}: expected a "
            "model of the preset things, gwm or detector, or no model; leave one of the two out"
        )
    elif isinstance(method, StudentConfig):
        if not method.is_causal:
            preset = presets.FIRST_STUDENT.with_settings(refines_static=bool(crf))
        else:
            preset = presets.REALTIME.with_max_pixels(method.max_pixels) if method.max_pixels else presets.REALTIME
        preset = replace(preset, supervised_teacher="SAM 2" if method.teacher.endswith("-sam2") else None)
    else:
        preset = _ALONE[method.predictor]
    return _with_crf(preset, crf)


def baseline_preset(crf: str | None = None) -> PredictorConfig:
    """Return the preset for a segmenter that is no trained model, such as k-means on DINO features."""
    return _with_crf(presets.TRAINED_METHOD, crf)


def build_predictor(
    config: PredictorConfig, model: LoadedModel, estimator: OpticalFlowEstimator | None, device: str = "cpu"
) -> VideoPredictor:
    """Return the predictor of a preset. The bundled networks fill the places that ``model`` does not take.

    Args:
        config: from ``choose_preset``.
        model: the user's model, or the bundled motion network.
        estimator: usually the one that ``config.flow.estimator`` names; None computes no optical flow.
        device: where the networks run.
    """
    networks = Networks(
        segmenter=model.method,
        flow_estimator=estimator if config.pipeline.uses_flow else None,
        instance_embedding=_instance_embedding(),
        foreground=bundled_foreground(device),
        following=bundled_foreground(device, FOLLOWING_NETWORK),
        instances=instances_of(model.method, device),
        close_ups=bundled_instances(device, CLOSE_UP_NETWORK),
        refiner=_bundled_refiner(device),
        sam2=read_sam2(fetch_weights(SAM2_WEIGHTS).path, device) if config.sam2 else None,
        roles=model.roles,
        kinds=kind_classifier(model.kinds, device),
        default=cache(partial(_default_networks, config.pipeline, device)),
        device=torch.device(device),
    )
    if model.experiment.method.predictor == "cue":
        networks = replace(networks, cue=model.method, segmenter=load_motion_model(device).method)
    elif isinstance(model.method, RealtimeModel):
        networks = _with_realtime(networks, model, config.pipeline)
    elif isinstance(model.method, FirstStudent):
        networks = replace(networks, foreground=None)
    if config.pipeline.uses_objectness:
        networks = _with_objectness(networks, model, device)
    return VideoPredictor(config, networks)


def kind_classifier(prototypes: KindPrototypes | None, device: str = "cpu") -> KindClassifier | None:
    """Return the classifier of a model's kinds; None if it has none."""
    return KindClassifier(prototypes, partial(load_dinov2, device)) if prototypes else None


def _with_realtime(networks: Networks, model: LoadedModel, pipeline: Pipeline) -> Networks:
    """Give a real-time model's network the foreground. The bundled model keeps the network with its detector head."""
    assert isinstance(model.method, RealtimeModel)
    if pipeline.is_causal and model.weights_sha256 == realtime_files().weights_sha256:
        return replace(networks, faint=networks.foreground)
    own = model.method.network.folded().to(networks.device)
    return replace(networks, foreground=own, faint=own if model.method.config.sees_faint else None)


def _with_objectness(networks: Networks, model: LoadedModel, device: str) -> Networks:
    """Add the heads on DINOv2. A model of the method ``things`` takes the place of both, unless it is bundled."""
    head = model.method
    if not isinstance(head, Things):
        objectness = cache(partial(load_things_model, device))
        return replace(networks, objectness=objectness, bundled_cue=_preloaded_head(device))
    bundled_sha256 = read_description(location(THINGS_MODEL))["weights_sha256"]
    is_bundled = model.experiment.name == NO_MODEL or model.weights_sha256 == bundled_sha256
    motion = load_motion_model(device).method
    bundled_cue = _preloaded_head(device) if is_bundled else None
    return replace(networks, segmenter=motion, objectness=lambda: head, bundled_cue=bundled_cue)


def _default_networks(detection: Pipeline, device: str) -> Networks | None:
    if not isinstance(detection, Detection):
        return None
    has_features = choose_preset().pipeline.uses_objectness
    if (pipeline := detection.fallback if has_features else detection.fallback_without_features) is None:
        return None
    estimator = build_estimator(pipeline.flow.estimator, None, device=device)
    config = replace(presets.DEFAULT, pipeline=pipeline)
    return build_predictor(config, load_motion_model(device), estimator, device).networks


def _preloaded_head(device: str) -> Callable[[], Method]:
    """Start loading the bundled head, which overlaps with the motion segmentation. A failed load is tried again."""
    load = partial(load_model, str(GWM_MODEL), device=device)
    loading = ThreadPoolExecutor(1, "objectness").submit(load)
    return cache(lambda: (load() if loading.exception() else loading.result()).method)


def instances_of(method: Method, device: str = "cpu") -> InstanceNetwork:
    """Return the instance network of a model for inference: its own if it has one, or else the bundled one."""
    own = method.instances if isinstance(method, RealtimeModel) else None
    return bundled_instances(device) if own is None else folded(own).to(device)


def _with_crf(preset: PredictorConfig, crf: str | None) -> PredictorConfig:
    is_coarse = preset.max_side_px and preset.refinement and not isinstance(preset.pipeline, Detection)
    max_side_px = 640 if is_coarse else None  # other models use the full resolution
    return preset.with_settings(refinement=CrfRefinement(preset=crf, max_side_px=max_side_px)) if crf else preset


@cache
def _bundled_refiner(device: str) -> MaskRefiner:
    network = MaskRefiner()
    network.load_state_dict(load_state_dict(MASK_REFINER))
    return network.folded().to(device)


@cache
def bundled_foreground(device: str = "cpu", weights: Path = DETECTOR_NETWORK) -> ForegroundNetwork:
    """Return the bundled detector network, or the network of other ``weights``, ready for inference."""
    state = load_state_dict(weights)
    network = DetectorNetwork() if "detector_head.weight" in state else ForegroundNetwork()
    network.load_state_dict(state)
    return network.folded().to(device)


@cache
def bundled_instances(device: str = "cpu", weights: Path = INSTANCE_NETWORK) -> InstanceNetwork:
    """Return a bundled instance network, ready for inference."""
    network = InstanceNetwork()
    network.load_state_dict(load_state_dict(weights))
    return folded(network).to(device)


@cache
def _instance_embedding() -> InstanceEmbedding:
    state = load_state_dict(OBJECT_FEATURES)
    network = InstanceEmbedding(*state["layer.weight"].shape[::-1])
    network.load_state_dict(state)
    return network.eval()
