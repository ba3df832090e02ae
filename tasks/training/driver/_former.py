"""Continues the training of earlier releases whose preset now trains another network."""

from __future__ import annotations

from collections.abc import Sequence

from model.methods import MethodConfig
from tasks._legacy.settings import tell
from tasks._presets import Override
from tasks.dataset import DatasetPin
from tasks.errors import ConfigError
from tasks.experiment import ExperimentConfig, resolve_experiment
from tasks.registry import absolute_reference, read_experiment, resolve_model
from tasks.settings import Settings
from tasks.storage import location
from tasks.training.driver._run import generated_id
from tasks.training.driver._train import with_weight_hashes
from tasks.training.state import Training, find_run_folder, latest_checkpoint, unfinished_steps
from tasks.weights import imported_path

_IMPORTED_DENSECL = "densecl_r50_imagenet_200ep"
_ON_DINOV2 = {
    "method.dino": {},
    "method.num_segments": 4,
    "optimisation.global_batch_size": 8,
    "optimisation.learning_rate": 0.003,
}
_CAUSAL = {"name": "realtime", "network": "causal", "crowds": 10, "bundled_fraction": 0.3, "episode_frames": 2}
_STUDENT: dict[str, object] = {  # realtime of 0.5.0
    "teacher": {},
    "method": _CAUSAL,
    "optimisation": {"optimiser": "muon", "num_steps": 400, "learning_rate": 5e-4, "warmup_steps": 20},
    "optimisation.gradient_clip_norm": 2.0,
    "recording": {"checkpoint_every_steps": 50, "pictures_every_steps": 200},
}
_STUDENTS: list[dict[str, object]] = [
    _STUDENT,
    {**_STUDENT, "method": {**_CAUSAL, "sees_faint": True}},  # its choice for hazy footage
    {  # of b47bc6c
        "teacher": {},
        "method": {"name": "realtime", "max_pixels": 61440},
        "data": {"gaps": [1], "cache_mb": 0},
        "optimisation": {"optimiser": "muon", "num_steps": 1800, "learning_rate": 0.012, "warmup_steps": 30},
        "optimisation.gradient_clip_norm": 2.0,
        "optimisation.precision": "auto",
        "recording": {"checkpoint_every_steps": 250, "pictures_every_steps": 1800},
    },
]
_PRESETS: dict[str, dict[str, object]] = {  # of b47bc6c
    "gwm_dinov2": {**_ON_DINOV2, "optimisation.num_steps": 400},
    "imas_dinov2": {
        **_ON_DINOV2,
        "method.inference_size": None,
        "optimisation.num_steps": 300,
        "refinement.step_share": 0.1,
    },
    "amd_davis16": {"method.normalise_features": False},
}
_HEADS = (
    (Override("method.learns_from_footage", False),),  # gwm of 0.4.0
    (Override("method.loss_weight", 0.5),),  # of 0.5.0
)


def restoring_overrides(
    preset: ExperimentConfig,
    overrides: Sequence[Override],
    datasets: Sequence[DatasetPin],
    initial_model: str | None,
    settings: Settings,
) -> Sequence[Override]:
    """Return the overrides that precede the user's, and restore the earlier preset if the call continues its model.

    It does if ``initial_model`` is one, or if an earlier release left the same call unfinished. The IMAS presets
    named the authors' DenseCL file, and still start from it where it was imported.
    """
    on_densecl = getattr(preset.method, "backbone_weights", None) == "densecl-resnet50"
    if on_densecl and imported_path(_IMPORTED_DENSECL, settings.weights_path).exists():
        return [Override("method.backbone_weights", _IMPORTED_DENSECL)]
    if getattr(preset.method, "learns_from_footage", False):
        start = initial_model and absolute_reference(initial_model)
        for head in _HEADS:
            legacy = _restored(preset, [*head, *overrides]).stages()[0]
            wanted = Training(experiment=legacy, datasets=tuple(datasets), initial_model=start)
            if unfinished_steps(settings.runs_root, wanted, of_any_release=True):
                return head
        return ()
    is_realtime = getattr(preset.method, "for_streams", False)
    for values in _STUDENTS if is_realtime else filter(None, [_PRESETS.get(preset.name)]):
        earlier = [Override(key, value) for key, value in values.items()]
        try:
            legacy = _restored(preset, [*earlier, *overrides])
        except ConfigError:  # the overrides fit only today's preset
            continue
        if _is_continued(legacy, _restored(preset, earlier), datasets, initial_model, settings):
            tell(
                f"continuing a model of an earlier release; a new training of {preset.name} would start another network"
            )
            return earlier
    return ()


def _is_continued(
    legacy: ExperimentConfig,
    shipped: ExperimentConfig,
    datasets: Sequence[DatasetPin],
    initial_model: str | None,
    settings: Settings,
) -> bool:
    if initial_model is not None:
        method = read_experiment(location(resolve_model(initial_model, settings))).method
        return method.name == shipped.method.name and _network_of(method) == _network_of(shipped.method)
    legacy = with_weight_hashes(legacy, settings).stages()[0]
    name = generated_id(legacy, datasets, None)
    run = find_run_folder(settings.runs_root, name, Training(experiment=legacy, datasets=tuple(datasets)))
    return run.read("result") is None and latest_checkpoint(run.checkpoints) is not None


def _restored(preset: ExperimentConfig, overrides: Sequence[Override]) -> ExperimentConfig:
    return resolve_experiment(preset.model_dump(mode="json"), overrides)


def _network_of(method: MethodConfig) -> tuple[object, ...]:
    """Return the settings in which the earlier presets' networks differ from today's."""
    dino = getattr(method, "dino", None)
    return method.is_causal, dino and dino.decoder, getattr(method, "normalise_features", None)
