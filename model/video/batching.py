"""Runs a per-frame network on several frames at once on a GPU, and on one frame per core on a CPU.

A GPU is mostly idle on one small frame, and every copy to the host waits for it. A CPU gains nothing from batches.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice
from typing import TypeVar

import torch
from jaxtyping import Float
from torch import Tensor

from model.threads import mapped

Item = TypeVar("Item")
Result = TypeVar("Result")

_MAX_FRAMES = 16
_ONE_BATCH_AT_A_TIME = threading.Lock()  # keeps the GPU's memory independent of the number of threads


def in_parallel(function: Callable[[Item], Result], items: Iterable[Item]) -> Iterator[Result]:
    """Map with one item per core, which for a small network is faster than several cores per item."""
    return mapped(function, items, torch.get_num_threads(), serial_torch=True, num_queued=1)


def on_device(function: Callable[[Item], Result], items: Iterable[Item], device: torch.device) -> Iterator[Result]:
    """Map a function that runs a network: ``in_parallel`` on a CPU, and in turn on a GPU."""
    return map(function, items) if uses_batches(device) else in_parallel(function, items)


def uses_batches(device: torch.device) -> bool:
    """Return whether networks on this device get several frames per call."""
    return device.type != "cpu"


def batch_size(device: torch.device, shape: Sequence[int], max_pixels: int = 2**20) -> int:
    """Return how many frames of ``shape`` (rows, columns, ...) form a batch of at most ``max_pixels``; at least 1."""
    return max(1, min(_MAX_FRAMES, max_pixels // (shape[0] * shape[1]))) if uses_batches(device) else 1


def batches(items: Iterable[Item], size: int | Callable[[Item], int]) -> Iterator[list[Item]]:
    """Yield lists of consecutive items. A function as ``size`` receives the first item of each list."""
    rest = iter(items)
    for first in rest:
        yield [first, *islice(rest, (size if isinstance(size, int) else size(first)) - 1)]


@torch.no_grad()
def run_batch(
    network: Callable[..., Float[Tensor, "b h w"]], samples: Sequence[Sequence[Tensor]], device: torch.device
) -> list[Float[Tensor, "h w"]]:
    """Return the network's output for each sample, on the CPU, with one call per input shape and one copy to the host.

    A sample holds the network's arguments without their batch axis. Samples are not padded to a common shape, because
    that would change the results.
    """
    if len(samples) == 1 and device.type == "cpu":
        return [network(*(each[None] for each in samples[0]))[0]]
    by_shape: defaultdict[torch.Size, list[int]] = defaultdict(list)
    for number, sample in enumerate(samples):
        by_shape[sample[0].shape].append(number)
    if not by_shape:
        return []
    stacked = [
        [torch.stack(each) for each in zip(*(samples[n] for n in group), strict=True)] for group in by_shape.values()
    ]
    with _ONE_BATCH_AT_A_TIME:
        uploaded = [[each.to(device) for each in arguments] for arguments in stacked]  # an upload waits for the GPU too
        outputs = [network(*arguments) for arguments in uploaded]
        on_host = torch.cat([each.flatten() for each in outputs]).cpu().split([each.numel() for each in outputs])
    results: dict[int, Tensor] = {}
    for group, values, output in zip(by_shape.values(), on_host, outputs, strict=True):
        results.update(zip(group, values.view(output.shape), strict=True))
    return [results[number] for number in range(len(samples))]
