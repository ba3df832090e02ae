"""A training step of the U-Net: how long the network takes in each precision, and what the loss adds.

Width 64, batch 16, images 128x224, flow 480x854, K=4: the paper's U-Net setting. Forward, backward and the loss, on
all threads; the optimiser is the same in all.
"""

from __future__ import annotations

import time
from collections.abc import Callable

import torch
from torch.nn import functional as F

from benchmarks.flow_reconstruction_loss import FLOW_SIZE, MASK_SIZE, fold_samples, qr_per_segment_loss
from benchmarks.timing import best_seconds, print_ratios
from model.losses.flow_reconstruction import blended_loss, mixture_loss
from model.networks.unet import UNet
from model.precision import computes_bfloat16

BATCH = 16
SEGMENTS = 4
PEER = "float32, QR per segment and component (peer)"


def seconds_of(run: Callable[[], object]) -> float:
    """Time one run: the networks and the peer take seconds."""
    started = time.perf_counter()
    run()
    return time.perf_counter() - started


def main() -> None:
    """Print the times of whole steps as ratios, and the fraction of each that the loss takes."""
    torch.manual_seed(0)
    images = torch.randn(BATCH, 3, *MASK_SIZE)
    flow = F.interpolate(4 * torch.randn(BATCH, 2, 12, 20), size=FLOW_SIZE, mode="bicubic", align_corners=False)
    network = UNet(num_segments=SEGMENTS)

    def run_network(dtype: torch.dtype) -> None:
        with torch.autocast("cpu", dtype=torch.bfloat16, enabled=dtype == torch.bfloat16):
            logits, _ = network(images)
        logits.float().sum().backward()

    logits = torch.randn(BATCH, SEGMENTS, *MASK_SIZE).requires_grad_()
    folded = fold_samples(flow)
    losses = best_seconds(
        {
            "blended": lambda: blended_loss(logits, flow).backward(),
            "mixture": lambda: mixture_loss(logits.softmax(1), folded).backward(),
        },
        rounds=5,
    )
    run_network(torch.float32)  # warm-up
    dtypes = [torch.float32] + [torch.bfloat16] * computes_bfloat16(images.device)  # emulated, it takes half an hour
    networks = {str(dtype)[6:]: seconds_of(lambda d=dtype: run_network(d)) for dtype in dtypes}
    peer = seconds_of(lambda: qr_per_segment_loss(logits, flow, shared=False).backward())
    steps = {PEER: networks["float32"] + peer}
    for precision, seconds in networks.items():
        for loss, added in losses.items():
            steps[f"{precision}, {loss} ({added / (seconds + added):.2%} of it)"] = seconds + added
    print_ratios(f"U-Net training step, batch {BATCH}, {torch.get_num_threads()} threads", steps, peer=PEER)


if __name__ == "__main__":
    main()
