"""Train and save the small networks that are stored as single files."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from torch import Tensor, nn

from model.fitting import fit
from model.weights import save_state_dict


def train_network(network: nn.Module, batch_loss: Callable[[], Tensor], **schedule: Any) -> dict[str, float]:
    """Train ``network`` with ``fit(**schedule)``; return the mean loss of the first and last quarter of the steps."""
    losses = []
    network.train()
    fit(network.parameters(), lambda _: batch_loss(), on_step=lambda _, loss: losses.append(loss.item()), **schedule)
    network.eval()
    count = max(1, len(losses) // 4)
    return {"first_loss": sum(losses[:count]) / count, "last_loss": sum(losses[-count:]) / count}


def save_network(network: nn.Module, path: Path, recipe: Mapping[str, Any]) -> None:
    """Write the weights in half precision, with ``recipe`` as JSON in the metadata field ``source``."""
    partial = path.with_name(f".{path.name}.partial")
    save_state_dict(
        {name: value.half() for name, value in network.state_dict().items()}, partial, source=json.dumps(recipe)
    )
    partial.replace(path)
