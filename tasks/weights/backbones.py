"""Load a pretrained backbone and convert its parameter names to those that the networks in ``model/`` use."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from torch import Tensor

from model.networks.pretrained import convert_backbone
from model.weights import load_state_dict
from tasks.base.errors import WeightsError
from tasks.storage.downloads import OnBytes
from tasks.weights.fetch import fetch_weights


@dataclass(frozen=True, kw_only=True, eq=False)
class Backbone:
    """A complete state dict under timm's parameter names, without a classifier, and the SHA-256 of its source file."""

    source: str
    sha256: str
    state: dict[str, Tensor]


def load_backbone(
    reference: str,
    sha256: str | None = None,
    *,
    networks: tuple[str, ...] = (),
    cache: Path | None = None,
    on_bytes: OnBytes | None = None,
) -> Backbone:
    """Fetch, read and convert a backbone.

    Args:
        reference: a name, a path or a URI (see ``fetch.py``).
        networks: the allowed architectures; empty allows any.
        on_bytes: receives the download progress.

    Raises:
        WeightsError: if the weights are missing, incomplete or of another architecture.
    """
    local = fetch_weights(reference, sha256, networks=networks, cache=cache, on_bytes=on_bytes)
    found = convert_backbone(load_state_dict(local.path), source=reference)
    found.require_whole(reference)
    if networks and found.network is not None and found.network not in networks:
        raise WeightsError(f"{reference} is a {found.network}: expected {' or '.join(networks)}")
    return Backbone(source=reference, sha256=local.sha256, state=found.state)
