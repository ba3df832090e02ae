"""The experiment config: a frozen, typed tree of what a training run computes. Where it runs is in ``Settings``.

A preset is a YAML file in ``pipelines/experiments`` that holds only what differs from the defaults here; overrides
(``--set optimisation.num_steps=500``) are applied last. The resolved config is stored in every checkpoint and MLflow
run, so a run can be reproduced from its record. A misspelt key is an error at any depth.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    PlainValidator,
    SerializeAsAny,
    TypeAdapter,
    ValidationError,
    model_validator,
)

from model.methods import METHODS
from model.methods.base import MethodConfig
from model.refinement import RefinementConfig
from tasks.base.credentials import conceal, map_strings, reveal_all
from tasks.base.errors import ConfigError
from tasks.experiment.presets import Override, parse_overrides, preset_files, read_preset, with_overrides


class _Frozen(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class DataConfig(_Frozen):
    """Which samples training draws from a dataset."""

    gaps: tuple[int, ...] = Field(
        default=(1, -1, 2, -2), description="Frame gaps to train on (GWM: four for DAVIS, {-6,-3,3,6} for FBMS)."
    )
    gap_sampling: Literal["uniform", "released"] = Field(
        default="uniform",
        description="uniform: as in the paper. released: +1, +2, -1 at 50, 33, 17 %, as in the authors' code.",
    )
    gaps_from: Literal["experiment", "recipe"] = Field(
        default="experiment",
        description="recipe: ignore `gaps` and sample each clip at the gaps it was ingested with, for joint training "
        "on several datasets (GWM: gaps 1 and 2 for DAVIS2016 and SegTrackv2, 3 and 6 for FBMS59).",
    )
    horizontal_flip: bool = Field(default=False, description="Mirror half of the samples, flow included.")
    held_out_percent: int = Field(
        default=0, ge=0, lt=100, description="Percentage of the videos held out from training, chosen by content hash."
    )
    min_frames: int = Field(default=0, ge=0, description="Shorter clips are not trained on.")
    min_motion: float = Field(
        default=0.0,
        ge=0,
        description="Clips with less mean motion, in frame diagonals per frame, are not trained on; 1e-4 excludes "
        "still clips. Off by default, because a small object before a static camera also has little mean motion.",
    )
    cache_mb: int = Field(default=1024, ge=0, description="Prepared samples kept in memory by each worker, in MB.")

    @model_validator(mode="after")
    def _gaps_are_usable(self) -> DataConfig:
        if not self.gaps or 0 in self.gaps or len(set(self.gaps)) != len(self.gaps):
            raise ValueError(f"gaps={self.gaps}: expected distinct frame gaps other than 0, such as (1, -1, 2, -2)")
        return self


class OptimisationConfig(_Frozen):
    """AdamW with linear warm-up and polynomial decay (GWM, section 4.1 and its released configuration)."""

    num_steps: int = Field(default=15_000, ge=1)
    global_batch_size: int = Field(default=8, ge=1, description="Samples per step, summed over all workers.")
    optimiser: Literal["adamw", "muon"] = Field(
        default="adamw", description="muon updates the convolution kernels with Muon, and the rest with AdamW."
    )
    learning_rate: float = Field(default=1.5e-4, gt=0)
    backbone_rate_factor: float = Field(
        default=1.0, gt=0, description="Multiplies the backbone's learning rate. Released code: 1, ResNet-50 0.1."
    )
    weight_decay: float = Field(default=0.01, ge=0, description="Not applied to norms, biases of norms and embeddings.")
    warmup_steps: int = Field(default=1500, ge=0)
    warmup_start_factor: float = Field(default=1e-6, ge=0, le=1)
    decay_power: float = Field(default=0.9, ge=0)
    decay_horizon_steps: int | None = Field(
        default=None,
        ge=1,
        description="Step at which the learning rate reaches zero; num_steps if unset. Released code: 160 000.",
    )
    gradient_clip_norm: float = Field(default=0.01, gt=0)
    precision: Literal["f32", "bf16", "auto"] = Field(
        default="f32",
        description="bf16 runs the network under autocast; auto does so on devices with native bfloat16.",
    )
    motion_mask_weight: float = Field(
        default=0.0,
        ge=0,
        description="Weight of an auxiliary loss on pseudo-labels from the bundled motion network. "
        "0: as published. 1: reaches the same accuracy in a fraction of the steps.",
    )
    seed: int = Field(default=42, ge=0)


class TeacherConfig(_Frozen):
    """Training on cached keyframes, with the pseudo-labels of a preset of ``gwm segment``."""

    mask_weight: float = Field(default=0.0, ge=0, description="Weight of the loss on them; 0 uses no teacher or cache.")
    preset: str = Field(
        default="default", description="default, default-subject, quick, no-features or no-features-quick."
    )
    max_frames: int = Field(
        default=12_000, ge=1, description="The budget: frames that are labelled. Every eighth of them is a keyframe."
    )
    steps_per_keyframe: float = Field(
        default=0.0,
        ge=0,
        description="Steps of 8 samples. Raises optimisation.num_steps with the footage, unless --set names the steps.",
    )


class LabelsConfig(_Frozen):
    """Training on the frames of a dataset that people have labelled."""

    fraction: float = Field(
        default=0.0,
        ge=0,
        le=1,
        description="Of the samples, once there are pseudo-labels too. A detector gets 0.5 if its dataset has labels; "
        "0 keeps it label-free.",
    )
    num_frames: int = Field(
        default=0, ge=0, description="Set by the training: the labelled frames that the weights have learned from."
    )


class RecordingConfig(_Frozen):
    """How often a training run writes checkpoints, metrics and images."""

    checkpoint_every_steps: int = Field(default=500, ge=1)
    num_checkpoints_kept: int = Field(default=2, ge=1)
    log_every_steps: int = Field(default=20, ge=1)
    pictures_every_steps: int = Field(default=500, ge=1, description="Interval of the overlay images logged to MLflow.")


def _method_config(given: MethodConfig | Mapping[str, Any]) -> MethodConfig:
    """Validate a method's settings with the config class that its ``name`` selects."""
    if isinstance(given, MethodConfig):
        return given
    default = next(iter(METHODS))
    name = given.get("name", default) if isinstance(given, Mapping) else default
    if name not in METHODS:
        raise ValueError(f"no method {name!r}: expected one of {', '.join(METHODS)}")
    return TypeAdapter(METHODS[name][0]).validate_python(given)


class ExperimentConfig(_Frozen):
    """Everything that decides what a training run computes."""

    name: str = Field(description="Preset name; runs are filed under it.", pattern=r"^[a-z0-9_\-]+$")
    method: Annotated[SerializeAsAny[MethodConfig], PlainValidator(_method_config)] = Field(
        default_factory=lambda: _method_config({})
    )
    data: DataConfig = Field(default_factory=DataConfig)
    optimisation: OptimisationConfig = Field(default_factory=OptimisationConfig)
    teacher: TeacherConfig = Field(default_factory=TeacherConfig, exclude_if=lambda given: given == TeacherConfig())
    """Stored only if it is used, so that other trainings keep their records and ids."""
    labels: LabelsConfig = Field(default_factory=LabelsConfig, exclude_if=lambda given: given == LabelsConfig())
    """Likewise."""
    recording: RecordingConfig = Field(default_factory=RecordingConfig)
    refinement: RefinementConfig = Field(default_factory=RefinementConfig)

    @model_validator(mode="before")
    @classmethod
    def _conceal_uris(cls, tree: Any) -> Any:
        return map_strings(tree, conceal)  # the config is recorded, and weights may be named by a URI

    def __getstate__(self) -> dict[Any, Any]:
        """Pickle the concealed URIs too, which gives a Ray worker their secrets."""
        return {**super().__getstate__(), "uris": map_strings(self.model_dump(), conceal)}

    @property
    def is_for_subject(self) -> bool:
        """Whether its teacher segments only the main subject."""
        return self.teacher.preset.endswith("-subject")

    def stages(self) -> tuple[ExperimentConfig, ...]:
        """Return the config of each training stage in order: first without refinement, then the refinement stages."""
        first = self.model_copy(update={"refinement": RefinementConfig()})
        if not self.refinement.enabled:
            return (first,)
        if not self.refinement.crf_first:
            return first, self
        by_crf = replace(
            self.refinement,
            crf_first=False,
            constraint="none",
            features="decoder",
            feature_weights=None,
            feature_sha256=None,
        )
        return first, self.model_copy(update={"refinement": by_crf}), self

    def as_trained(self) -> ExperimentConfig:
        """Return what the loop of a stage runs. A refinement has fewer steps, a lower learning rate and no warm-up."""
        first = self.optimisation
        refinement = self.refinement
        if not refinement.enabled:
            return self
        changes = {
            "num_steps": max(1, round(refinement.step_share * first.num_steps)),
            "learning_rate": refinement.rate_share * first.learning_rate,
            "warmup_steps": 0,
            "decay_horizon_steps": None,
            "motion_mask_weight": 0.0,
        }
        return self.model_copy(update={"optimisation": first.model_copy(update=changes)})

    def fingerprint(self) -> str:
        """Return twelve hex digits that change whenever any setting changes."""
        canonical = reveal_all(json.dumps(self.model_dump(mode="json"), sort_keys=True))
        return hashlib.sha256(canonical.encode()).hexdigest()[:12]


def available_presets(folder: Path) -> list[str]:
    """Names of the presets in a folder, sorted."""
    return list(preset_files(folder))


def load_experiment(name: str, folder: Path, overrides: Sequence[str | Override] = ()) -> ExperimentConfig:
    """Read preset ``name`` from ``folder`` and apply ``key.path=value`` overrides; values are YAML.

    Raises ConfigError naming the preset, the key and what was expected.
    """
    return resolve_experiment(read_preset(name, folder), overrides)


def resolve_experiment(tree: Mapping[str, Any], overrides: Sequence[str | Override] = ()) -> ExperimentConfig:
    """Validate a tree of plain values with overrides applied."""
    merged = with_overrides(tree, parse_overrides(overrides))
    try:
        return ExperimentConfig.model_validate(merged)
    except ValidationError as error:
        raise ConfigError(_explain(error, merged)) from error


def _keys_beside(path: Sequence[int | str], tree: Mapping[str, Any]) -> str:
    method = {key: value for key, value in tree.get("method", {}).items() if key == "name"}
    node: Any = ExperimentConfig.model_validate(
        {"name": "any", "method": method, "teacher": {"mask_weight": 1}, "labels": {"fraction": 1}}
    ).model_dump()
    for part in path[:-1]:
        node = node[part]
    return ", ".join(node)


def _explain(error: ValidationError, tree: Mapping[str, Any]) -> str:
    lines = []
    for item in error.errors():
        where = ".".join(str(part) for part in item["loc"]) or "experiment"
        if item["type"] in ("extra_forbidden", "unexpected_keyword_argument"):  # pydantic model, dataclass
            lines.append(f"{where}: no such key; expected one of {_keys_beside(item['loc'], tree)}")
            continue
        got = "" if item["type"] == "missing" else f" (got {item['input']!r})"
        lines.append(f"{where}: {item['msg']}{got}")
    return "experiment is not valid: " + "; ".join(lines)
