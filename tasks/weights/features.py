"""Loads pretrained networks under the parameter names of ``model/``: backbones, the features for merging, and SAM 2."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

import torch
from torch import Tensor

from model.foreground.merging import FEATURE_NAMES as FEATURE_NAMES
from model.foreground.merging import FeatureSource, feature_source
from model.networks.frozen_vit import PatchFeatures
from model.networks.pretrained import convert_backbone
from model.sam2.network import Sam2
from model.weights import load_state_dict
from tasks.base.credentials import conceal
from tasks.base.errors import WeightsError
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.weights.catalogue import DINOV2_WEIGHTS, SAM2_WEIGHTS
from tasks.weights.fetch import OnBytes, fetch_weights

_DINO_NETWORKS = ("dino-vit-s8", "dino-vit-b8")  # GWM uses the first for videos and the second for images


@dataclass(frozen=True, kw_only=True, eq=False)
class Backbone:
    """A complete state dict under timm's parameter names, without a classifier, and the SHA-256 of its source file."""

    source: str
    sha256: str
    state: dict[str, Tensor]


def load_backbone(
    reference: str, sha256: str | None = None, *, networks: tuple[str, ...] = (), cache: Path | None = None
) -> Backbone:
    """Fetch, read and convert a backbone.

    Args:
        reference: a name, a path or a URI (see ``fetch.py``).
        networks: the allowed architectures; empty allows any.

    Raises:
        WeightsError: if the weights are missing, incomplete or of another architecture.
    """
    local = fetch_weights(reference, sha256, networks=networks, cache=cache)
    found = convert_backbone(load_state_dict(local.path), source=reference)
    found.require_whole(reference)
    if networks and found.network is not None and found.network not in networks:
        raise WeightsError(f"{reference} is a {found.network}: expected {' or '.join(networks)}")
    return Backbone(source=reference, sha256=local.sha256, state=found.state)


@dataclass(frozen=True, kw_only=True)
class MergingFeatures:
    """The features used to merge segments into foreground and background.

    Attributes:
        name: one of ``FEATURE_NAMES``.
        weights: for ``dino``, the ViT checkpoint: a name such as ``dino-vit-s8``, a file, or a URI with ``sha256``.
    """

    name: str = "decoder"
    weights: str | None = None
    sha256: str | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "weights", self.weights and conceal(self.weights))


def build_features(wanted: MergingFeatures, *, device: str = "cpu") -> FeatureSource:
    """Build the feature source; for DINO, fetch, verify and load the weights.

    Raises InputError for an unknown name or missing weights, WeightsError when the weights do not fit.
    """
    if wanted.name != "dino" or wanted.weights is None:
        return feature_source(wanted.name)
    # timm takes seconds to import, and only DINO needs it
    from model.networks.backbones import DinoKeys

    backbone = load_backbone(wanted.weights, wanted.sha256, networks=_DINO_NETWORKS)
    return feature_source(wanted.name, DinoKeys.from_state(backbone.state, source=backbone.source).to(device))


def fetch_backbone(
    reference: str, sha256: str | None, networks: Sequence[str], *, cache: Path | None = None
) -> Mapping[str, Tensor]:
    """Return the state dict of a pretrained backbone; implements ``model.methods.base.FetchBackbone``."""
    return load_backbone(reference, sha256, networks=tuple(networks), cache=cache).state


@lru_cache(1)
def load_dinov2(device: str = "cpu") -> PatchFeatures:
    """Return the DINOv2 by which kinds are told apart. Raises WeightsError if it is switched off or unavailable."""
    if Settings().features == "none":
        raise WeightsError("GWM_FEATURES=none: the kinds of objects are told apart by DINOv2, so set it to auto")
    return PatchFeatures.from_state(load_backbone(DINOV2_WEIGHTS).state, DINOV2_WEIGHTS).to(device)


@lru_cache(1)
def read_sam2(weights: Path, device: str) -> Sam2:
    """Return the network of a file of ``SAM2_WEIGHTS``. Its weights stay in half precision, which saves 78 MB."""
    return Sam2({name: value.to(device, torch.half) for name, value in load_state_dict(weights).items()})


def load_sam2(on_bytes: OnBytes | None = None) -> Sam2 | None:
    """Return SAM 2 for clicks, downloading it on first use; None if the settings disable it.

    Raises:
        WeightsError: If it cannot be downloaded or read.
    """
    settings = Settings()
    if settings.features == "none" or settings.clicks != "sam2":
        return None
    return read_sam2(fetch_weights(SAM2_WEIGHTS, on_bytes=on_bytes).path, select_device(settings))
