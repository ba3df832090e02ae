"""A training step of AMD and of IMAS, forward and backward, against a naive implementation with the same weights.

Uses the presets for two CPU cores, on one thread. The baseline follows the formulas literally: it segments and encodes
the frames once per direction, unfolds a neighbourhood to correlate features, and loops over segments. Ours runs in
float32, and also in bfloat16 if the CPU supports it, as the presets do.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

import torch
from torch import Tensor
from torch.nn import functional as F

from benchmarks.timing import best_seconds, print_ratios
from model.losses.photometric import L1_WEIGHT, NUM_SCALES, SSIM_C1, SSIM_C2, SSIM_WEIGHT
from model.losses.residual_flow import LOGIT_SCALE, MAX_RESIDUAL_PX
from model.methods import build_method
from model.methods.amd import Amd
from model.methods.frame_pairs import crop, random_windows, vary_colours
from model.methods.imas import Imas
from model.networks.segment_flow import MotionHead, SegmentFlow
from model.optical_flow.warp import occluded, warp
from model.precision import computes_bfloat16
from pipelines.runtime.environment import EXPERIMENTS
from tasks.experiment.config import load_experiment

PEER = "float32, one direction after the other (peer)"


def correlate(first: Tensor, second: Tensor) -> Tensor:
    """Unfold the 9x9 neighbourhood of each pixel and compare it with the pixel."""
    patches = F.unfold(second, 9, padding=4).unflatten(1, (first.shape[1], 81)).unflatten(3, first.shape[2:])
    return (first[:, :, None] * patches).mean(1)


def motions_by_segment(head: MotionHead, features: Tensor, masks: Tensor) -> list[Tensor]:
    """Average the features under one mask after the other, and read its motion off."""
    averages = [
        (features * mask[:, None]).sum((2, 3)) / mask.sum((1, 2))[:, None].clamp_min(1e-6) for mask in masks.unbind(1)
    ]
    return [torch.nn.Sequential.forward(head, average[..., None, None]) for average in averages]


def blend_by_segment(motions: Sequence[Tensor], masks: Tensor) -> Tensor:
    """Add up each segment's motion in its mask."""
    flow = torch.zeros(1)
    for motion, mask in zip(motions, masks.unbind(1), strict=True):
        flow = flow + motion * mask[:, None]
    return flow


def segment_flow(network: SegmentFlow, target: Tensor, source: Tensor, masks: Tensor) -> list[Tensor]:
    """Return the flow from ``target`` to ``source`` at five resolutions, finest first."""
    matcher = network.matcher
    flows = []
    flow = torch.zeros(1)
    motions = [torch.zeros(1)] * masks.shape[1]
    for level, (first, second) in enumerate(zip(matcher.pyramid(target), matcher.pyramid(source), strict=True)):
        size = first.shape[-2:]
        if level:
            flow = F.interpolate(2 * flow, size=size, mode="bilinear", align_corners=True)
            second = warp(second, flow)
        else:
            flow = first.new_zeros(len(first), 2, *size)
        similarities = F.leaky_relu(correlate(first, second), 0.1)
        features = matcher.estimator(torch.cat([similarities, matcher.reductions[level](first), flow], dim=1))
        segments = F.interpolate(masks, size, mode="bilinear", align_corners=True)
        changes = motions_by_segment(network.head, features, segments)
        motions = [2 * motion + change for motion, change in zip(motions, changes, strict=True)]
        flow = blend_by_segment(motions, segments)
        flows.insert(0, F.interpolate(4 * flow, scale_factor=4, mode="bilinear", align_corners=True))
    return flows


def difference(target: Tensor, source: Tensor, flows: Sequence[Tensor], opposite: Tensor) -> Tensor:
    """Compare the visible part of ``target`` with ``source``, warped, at four scales."""
    total = torch.zeros(())
    seen = (~occluded(opposite)).float()
    for flow in flows[:NUM_SCALES]:
        size = flow.shape[-2:]
        small, other = (F.interpolate(image, size, mode="area") for image in (target, source))
        visible = F.interpolate(seen, size, mode="nearest")
        x, y = small * visible, warp(other, flow) * visible
        mean_x, mean_y = F.avg_pool2d(x, 3, 1), F.avg_pool2d(y, 3, 1)
        var_x, var_y = F.avg_pool2d(x * x, 3, 1) - mean_x**2, F.avg_pool2d(y * y, 3, 1) - mean_y**2
        covariance = F.avg_pool2d(x * y, 3, 1) - mean_x * mean_y
        ssim = (2 * mean_x * mean_y + SSIM_C1) * (2 * covariance + SSIM_C2)
        ssim = ssim / ((mean_x**2 + mean_y**2 + SSIM_C1) * (var_x + var_y + SSIM_C2))
        unlike = ((1 - ssim) / 2).clamp(0, 1).mean()
        total = total + (L1_WEIGHT * (x - y).abs().mean() + SSIM_WEIGHT * unlike) / visible.mean()
    return total


def straightforward_amd(method: Amd, batch: dict[str, Tensor]) -> Tensor:
    """AMD's released loss."""
    config = method.config
    pairs = batch["frames"].float()
    windows = random_windows(len(pairs), config.image_size, config.crop_size)[: len(pairs)]
    frames = [crop(frame, windows, config.crop_size) for frame in pairs.unbind(1)]
    images = [F.interpolate(frame / 255, config.flow_size, mode="bilinear", align_corners=True) for frame in frames]
    flows = [
        segment_flow(method.motion, images[target], images[source], method.network(frames[source])[0].softmax(1))
        for target, source in ((0, 1), (1, 0))
    ]
    there = difference(images[0], images[1], flows[0], flows[1][0])
    return (there + difference(images[1], images[0], flows[1], flows[0][0])) / 2


def straightforward_imas(method: Imas, batch: dict[str, Tensor]) -> Tensor:
    """RCF's released loss for DAVIS2016."""
    config = method.config
    pairs = batch["frames"].float()
    windows = random_windows(len(pairs), config.image_size, config.crop_size)
    frames = crop(torch.cat(pairs.unbind(1)), windows, config.crop_size)
    varied = vary_colours(frames).chunk(2)
    total = torch.zeros(())
    for target, source in ((0, 1), (1, 0)):
        logits, features = method.network(varied[target])
        both = [features, method.network(varied[source])[1]]
        assert method.residual is not None
        residual = method.residual(torch.cat(both if target == 0 else both[::-1], dim=1)).chunk(2, dim=1)[target]
        masks = logits.softmax(1)
        size = (masks.shape[-2], masks.shape[-1])
        flow = crop(batch["flows"][:, target].float(), windows[: len(pairs)], size)
        motions = motions_by_segment(method.motion.head, method.motion.features(flow), masks)
        explained = blend_by_segment(motions, masks)
        residual = F.interpolate(residual, size, mode="bilinear", align_corners=False)
        columns, rows = residual.chunk(2, dim=1)
        for segment, mask in enumerate(masks.unbind(1)):
            own = torch.stack([columns[:, segment], rows[:, segment]], dim=1)
            explained = explained + MAX_RESIDUAL_PX * torch.tanh(own / LOGIT_SCALE) * mask[:, None]
        total = total + (flow - explained).abs().mean()
        total = total - config.entropy_weight * (masks * masks.log_softmax(1)).sum(1).mean() / 2
    return total


STRAIGHTFORWARD: dict[str, Callable[..., Tensor]] = {
    "amd_davis16": straightforward_amd,
    "imas_davis16": straightforward_imas,
}


def seeded(run: Callable[[], Tensor]) -> Tensor:
    """Run with the same crops and colours each time."""
    torch.manual_seed(0)
    return run()


def compare(preset: str, peer: Callable[..., Tensor]) -> None:
    """Print the ratios for one method; the losses are first checked to agree."""
    config = load_experiment(preset, EXPERIMENTS)
    method = build_method(config.method)
    ours = build_method(config.method).to(memory_format=torch.channels_last)
    ours.load_state_dict(method.state_dict())
    rows, columns = config.method.image_size
    num_pairs = config.optimisation.global_batch_size
    batch = {
        "frames": F.interpolate(255 * torch.rand(2 * num_pairs, 3, 9, 15), (rows, columns), mode="bicubic")
        .clamp(0, 255)
        .unflatten(0, (num_pairs, 2)),
        "flows": F.interpolate(8 * torch.randn(2 * num_pairs, 2, 6, 10), (480, 854), mode="bilinear").unflatten(
            0, (num_pairs, 2)
        ),
    }
    with torch.no_grad():
        expected = seeded(lambda: peer(method.eval(), batch))
        torch.testing.assert_close(seeded(lambda: ours.eval()(batch).total), expected, rtol=1e-3, atol=1e-5)
    method.train(), ours.train()

    def step(precision: torch.dtype) -> None:
        ours.zero_grad()
        with torch.autocast("cpu", dtype=torch.bfloat16, enabled=precision == torch.bfloat16):
            loss = ours(batch).total
        loss.backward()

    def straightforward_step() -> None:
        method.zero_grad()
        peer(method, batch).backward()

    timed = {PEER: straightforward_step, "float32": lambda: step(torch.float32)}
    if computes_bfloat16(torch.device("cpu")):
        timed["bfloat16"] = lambda: step(torch.bfloat16)
    seconds = best_seconds(timed, rounds=10, clock=time.process_time)
    print_ratios(f"training step of {preset}, {num_pairs} frame pairs, 1 thread, processor time", seconds, peer=PEER)


def main() -> None:
    """Print the ratios for both methods."""
    torch.manual_seed(0)
    torch.set_num_threads(1)
    for preset, peer in STRAIGHTFORWARD.items():
        compare(preset, peer)


if __name__ == "__main__":
    main()
