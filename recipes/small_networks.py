"""Train and save the small networks that are stored as single files."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import numpy as np
import torch
from numpy.typing import ArrayLike
from torch import Tensor, nn

from model.fitting import fit, seeded
from model.muon import MuonAdamW
from model.weights import load_state_dict, save_state_dict, sha256_of
from tasks.storage.location import temporary_beside

logger = logging.getLogger(__name__)

_Network = TypeVar("_Network", bound=nn.Module)

_LEARNING_RATE = 4e-3
_WEIGHT_DECAY = 0.03
_WARMUP_STEPS = 100
_DECAY_FRACTION = 0.8
_CONTINUED_RATE = 1.5e-3
_CHECKPOINT_STEPS = 250


def train_network(network: nn.Module, batch_loss: Callable[[], Tensor], **schedule: Any) -> dict[str, float]:
    """Train ``network`` with ``fit(**schedule)``; return the mean loss of the first and last quarter of the steps."""
    losses = []
    network.train()
    fit(network.parameters(), lambda _: batch_loss(), on_step=lambda _, loss: losses.append(loss.item()), **schedule)
    network.eval()
    return _first_and_last(losses)


def _first_and_last(losses: list[float]) -> dict[str, float]:
    count = max(1, len(losses) // 4)
    return {"first_loss": sum(losses[:count]) / count, "last_loss": sum(losses[-count:]) / count}


def cached_labels(folder: Path, file: str, compute: Callable[[], ArrayLike]) -> np.ndarray:
    """Return the pseudo-labels of a clip, which are computed once and then kept in ``folder``."""
    if not (labels := folder / f"{Path(file).stem}.npy").exists():
        folder.mkdir(parents=True, exist_ok=True)
        np.save(folder / "partial.npy", compute())
        (folder / "partial.npy").replace(labels)
    return np.asarray(np.load(labels))


def train_resumably(
    architecture: Callable[[], _Network],
    losses_at: Callable[[_Network, range], Iterable[Tensor]],
    path: Path,
    checkpoint: Path,
    provenance: Mapping[str, Any],
    num_steps: int,
    start: Path | None = None,
) -> dict[str, float]:
    """Train with Muon from the last ``checkpoint``, and save to ``path``. ``losses_at`` gets the steps left.

    With the weights file ``start``, the training continues from those weights at a lower learning rate.
    """
    with seeded(0):
        network = architecture().to(memory_format=torch.channels_last)
    if start:
        network.load_state_dict(network.state_dict() | load_state_dict(start))  # a new head keeps its random weights
        provenance = {**provenance, "continued_from_sha256": sha256_of(start)}
    optimiser = MuonAdamW(network.parameters(), weight_decay=_WEIGHT_DECAY)
    losses = list[float]()
    if checkpoint.exists():
        state = torch.load(checkpoint, weights_only=True)
        network.load_state_dict(state["network"])
        optimiser.load_state_dict(state["optimiser"])
        losses = state["losses"]
    for step, loss in enumerate(losses_at(network, range(len(losses), num_steps)), len(losses)):
        optimiser.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(network.parameters(), 2.0)
        factor = min(1.0, (step + 1) / _WARMUP_STEPS, (1 - step / num_steps) / _DECAY_FRACTION)
        optimiser.param_groups[0]["lr"] = factor * (_CONTINUED_RATE if start else _LEARNING_RATE)
        optimiser.step()
        losses.append(loss.item())
        if len(losses) % _CHECKPOINT_STEPS == 0:
            logger.info("step %d of %d: loss %.3f", len(losses), num_steps, np.mean(losses[-_CHECKPOINT_STEPS:]))
            state = {"network": network.state_dict(), "optimiser": optimiser.state_dict(), "losses": losses}
            torch.save(state, checkpoint.with_suffix(".partial"))
            checkpoint.with_suffix(".partial").replace(checkpoint)
    metrics = _first_and_last(losses)
    save_network(network.eval(), path, {**provenance, "num_steps": num_steps, **metrics})
    return metrics


def save_network(network: nn.Module, path: Path, provenance: Mapping[str, Any]) -> None:
    """Write the weights in half precision, with ``provenance`` as JSON in the metadata field ``source``."""
    halves = {name: value.half() for name, value in network.state_dict().items()}
    with temporary_beside(path) as partial:
        save_state_dict(halves, partial, source=json.dumps(provenance))
        partial.replace(path)
