"""Fine-tuning with frozen batch normalisation."""

from __future__ import annotations

from torch import nn


def freeze_statistics(network: nn.Module) -> None:
    """Put the batch normalisations into evaluation mode. Their scales and biases are still trained."""
    for layer in network.modules():
        if isinstance(layer, nn.modules.batchnorm._BatchNorm):
            layer.eval()
