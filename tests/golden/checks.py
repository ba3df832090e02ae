"""What is known about each archive: a function that recomputes it, and the tolerances it must keep."""

from __future__ import annotations

import csv
import json
from collections import defaultdict
from collections.abc import Callable
from functools import partial
from pathlib import Path

import cv2
import numpy as np
import torch
from PIL import Image
from torch import nn

from model.dense_crf.crf import DenseCrf, crf_preset
from model.losses.flow_reconstruction import blended_loss
from model.losses.photometric import NUM_SCALES, photometric_loss
from model.losses.residual_flow import affine_flow, explain_flow, flow_error, residual_flow
from model.methods.released import convert_released_head, convert_released_segmenter
from model.metrics.video import boundary_accuracy, region_similarity, statistics
from model.networks.backbones import DinoKeys
from model.networks.maskformer import PixelDecoder, QueryDecoder
from model.networks.segment_flow import LearnedMotion, SegmentFlow
from model.optical_flow.pwc import convert_arflow_checkpoint
from model.optical_flow.raft import RaftEstimator
from model.optical_flow.warp import occluded, warp
from model.segments import blend
from model.weights import fit_state_dict
from tests.golden.comparison import Comparison, absolute, relative
from tests.model.losses.reference import blended_reconstruction

RAFT_TOLERANCE_PX = 1e-4
J_TOLERANCE = 1e-9
F_TOLERANCE = 1e-6
DINO_TOLERANCE = 1e-4
DINO_HEAD_CHANNELS = 16
MASKFORMER_TOLERANCE = 1e-4
MASKFORMER_HEADS = 8
LOSS_TOLERANCE = 1e-9
GRADIENT_TOLERANCE = 1e-7

# recorded in float32
PAPER_LOSS_TOLERANCE = 1e-5
PAPER_GRADIENT_TOLERANCE = 1e-3

FLOW_TOLERANCE_PX = 1e-4
WARP_TOLERANCE = 1e-6
OTHER_LABELS_ALLOWED = 1e-3  # share of pixels; none was found to differ
CRF_TOLERANCE = 1e-3  # 2.6e-4 was found after 50 iterations of float32, on a pixel between both labels
CRF_LEVELS = 65535


def check_blended_loss(archive: Path, davis_root: Path) -> list[Comparison]:
    """GWM's released loss in float64: value, gradient and reconstructed flow of every case."""
    arrays = _load(archive)
    comparisons = []
    for case in sorted({name.split(".")[0] for name in arrays}):
        logits = torch.from_numpy(arrays[f"{case}.logits"]).requires_grad_()
        flow = torch.from_numpy(arrays[f"{case}.flow"])
        loss = blended_loss(logits, flow, motion_model="quadratic")
        (gradient,) = torch.autograd.grad(loss, logits)
        with torch.no_grad():
            reconstruction = blended_reconstruction(logits.softmax(dim=1), flow, "quadratic")
        comparisons += [
            relative(f"{case}.loss", loss, arrays[f"{case}.loss"], LOSS_TOLERANCE),
            relative(f"{case}.grad", gradient, arrays[f"{case}.grad"], GRADIENT_TOLERANCE),
            relative(f"{case}.reconstruction", reconstruction, arrays[f"{case}.reconstruction"], GRADIENT_TOLERANCE),
        ]
    return comparisons


def check_raft(archive: Path, davis_root: Path, *, variant: str) -> list[Comparison]:
    """princeton-vl/RAFT with random weights in that repository's format."""
    arrays = _load(archive)
    estimator = RaftEstimator.from_file(
        variant, archive.parent / _checkpoint_of(archive.stem), num_updates=int(arrays["iters"])
    )
    pairs = [
        (estimator.encode(torch.from_numpy(first)), estimator.encode(torch.from_numpy(second)))
        for first, second in zip(arrays["image1"], arrays["image2"], strict=True)
    ]
    return [absolute("flow", estimator.flow(pairs), arrays["flow"], RAFT_TOLERANCE_PX, "px")]


def check_davis_metrics(folder: Path, davis_root: Path) -> list[Comparison]:
    """davis2017-evaluation on binary masks: J and F of frames, and their statistics over sequences."""
    frames: dict[str, list[dict[str, str]]] = defaultdict(list)
    with (folder / "per_frame.csv").open(newline="") as file:
        for row in csv.DictReader(file):
            frames[row["sequence"]].append(row)
    summaries = json.loads((folder / "per_sequence.json").read_text())
    listed = set(frames)
    present = {path.name for path in folder.iterdir() if path.is_dir()}
    if listed != present or listed != set(summaries):
        raise ValueError(
            f"per_frame.csv lists {sorted(listed)}, per_sequence.json {sorted(summaries)}, "
            f"masks are there of {sorted(present)}: expected the same sequences"
        )
    comparisons = []
    for sequence, rows in frames.items():
        comparisons += _check_sequence(folder, davis_root, sequence, rows, summaries[sequence])
    return comparisons


def check_dino_keys(archive: Path, davis_root: Path) -> list[Comparison]:
    """A DINO ViT through GWM's released extractor at stride 4; the recorded network has 16 channels a head."""
    arrays = _load(archive)
    state = {
        name.removeprefix("state."): torch.from_numpy(a) for name, a in arrays.items() if name.startswith("state.")
    }
    keys = DinoKeys.from_state(state, num_heads=state["cls_token"].shape[-1] // DINO_HEAD_CHANNELS)
    recorded = {int(name.removeprefix("keys.block")): a for name, a in arrays.items() if name.startswith("keys.")}
    with torch.no_grad():
        maps = keys(torch.from_numpy(arrays["image"]), sorted(recorded))
    return [absolute(f"block {block}", maps[block], recorded[block], DINO_TOLERANCE) for block in sorted(recorded)]


def check_maskformer_head(archive: Path, davis_root: Path) -> list[Comparison]:
    """GWM's released pixel decoder and query decoder at small widths: mask features and logits before the crop."""
    arrays = _load(archive)
    state = convert_released_head(
        {name.removeprefix("state."): torch.from_numpy(a) for name, a in arrays.items() if name.startswith("state.")}
    )
    levels = [torch.from_numpy(arrays[f"in.block{block}"]) for block in (6, 8, 10, 12)]
    num_segments, channels = state["query_decoder.queries.weight"].shape
    pixel_decoder = PixelDecoder(in_channels=[level.shape[1] for level in levels], channels=channels)
    query_decoder = QueryDecoder(
        in_channels=levels[-1].shape[1],
        num_segments=num_segments,
        channels=channels,
        num_layers=6,
        num_heads=MASKFORMER_HEADS,
        feedforward_channels=len(state["query_decoder.layers.0.feedforward.0.bias"]),
        dropout=0.1,
    )
    head = nn.ModuleDict({"pixel_decoder": pixel_decoder, "query_decoder": query_decoder}).eval()
    fit_state_dict(head, state, str(archive))
    with torch.no_grad():
        mask_features = pixel_decoder(levels)
        logits = query_decoder(levels[-1], mask_features)
    return [
        absolute("mask features", mask_features, arrays["mask_features"], MASKFORMER_TOLERANCE),
        absolute("logits", logits, arrays["logits"], MASKFORMER_TOLERANCE),
    ]


def check_segment_flow(archive: Path, davis_root: Path) -> list[Comparison]:
    """AMD's motion network with random weights: flows of both directions at five resolutions."""
    arrays = {name: torch.from_numpy(array) for name, array in _load(archive).items()}
    network = SegmentFlow()
    state = {name.removeprefix("state."): array for name, array in arrays.items() if name.startswith("state.")}
    fit_state_dict(network, convert_arflow_checkpoint(state), str(archive))
    with torch.no_grad():
        flows = network(_stacked(arrays["images"]), torch.cat([arrays["masks1"], arrays["masks2"]]))
    return [
        absolute(name, flow, arrays[name], FLOW_TOLERANCE_PX, "px")
        for level, both in enumerate(flows)
        for name, flow in zip((f"flow_forward{level}", f"flow_backward{level}"), both.chunk(2), strict=True)
    ]


def check_warp(archive: Path, davis_root: Path) -> list[Comparison]:
    """AMD's warping of an image, and its occlusion mask."""
    arrays = {name: torch.from_numpy(array) for name, array in _load(archive).items()}
    hidden = occluded(arrays["flow_backward"]).float()
    return [
        absolute("warped", warp(arrays["image2"], arrays["flow_forward"]), arrays["warped"], WARP_TOLERANCE),
        absolute("occluded pixels", hidden, arrays["occluded_from_backward"], 0),
    ]


def check_photometric_loss(archive: Path, davis_root: Path) -> list[Comparison]:
    """AMD's loss of given flows, and its gradient at the scales that count."""
    arrays = {name: torch.from_numpy(array) for name, array in _load(archive).items()}
    flows = [_stacked(arrays[f"flow{level}"]).requires_grad_() for level in range(5)]
    loss = photometric_loss(_stacked(arrays["images"]), flows)
    gradients = torch.autograd.grad(loss, flows[:NUM_SCALES])
    return [
        relative("loss", loss, arrays["loss"], PAPER_LOSS_TOLERANCE),
        *(
            relative(f"grad{level}", gradient, _stacked(arrays[f"grad{level}"]), PAPER_GRADIENT_TOLERANCE)
            for level, gradient in enumerate(gradients)
        ),
    ]


def check_flow_reconstruction(archive: Path, davis_root: Path) -> list[Comparison]:
    """RCF's reconstruction of optical flow: its parts, the error of their sum, and its gradients."""
    arrays = {name: torch.from_numpy(array) for name, array in _load(archive).items()}
    released = {name.replace("state.", "decode_head."): a for name, a in arrays.items() if name.startswith("state.")}
    motion = nn.ModuleDict({"motion": LearnedMotion()})
    fit_state_dict(motion, convert_released_segmenter(released), str(archive))
    flow = arrays["flow"]
    masks = arrays["masks"].requires_grad_()
    logits = arrays["residual_logits"].requires_grad_()
    motions = motion["motion"](flow, masks)
    explained = explain_flow(flow, masks, motions, logits, affine="affine_flow" in arrays)
    error = flow_error(flow, explained)
    grad_masks, grad_logits = torch.autograd.grad(error, (masks, logits), retain_graph=True)
    ours = {
        "predicted_flow": explained,
        "constant_flow": blend(motions, masks),
        "residual_flow": residual_flow(logits, masks),
        "affine_flow": affine_flow(flow, masks),
    }
    return [
        relative("l1", error, arrays["l1"], PAPER_LOSS_TOLERANCE),
        relative("grad_masks", grad_masks, arrays["grad_masks"], PAPER_GRADIENT_TOLERANCE),
        relative("grad_residual_logits", grad_logits, arrays["grad_residual_logits"], PAPER_GRADIENT_TOLERANCE),
        *(absolute(name, part, arrays[name], FLOW_TOLERANCE_PX, "px") for name, part in ours.items() if name in arrays),
    ]


def check_dense_crf(archive: Path, davis_root: Path) -> list[Comparison]:
    """Two labels from a low-resolution mask, as ``shared/README.md`` has it, for every setting in the archive."""
    recorded = _load(archive)
    comparisons = []
    for name, foreground in recorded.items():
        frame, _, rest = name.partition(".")
        setting, _, quantity = rest.partition(".")
        if quantity != "foreground":
            continue
        image = _image(davis_root, frame)
        given = _probabilities(recorded[f"{frame}.low_resolution_foreground"], foreground.shape)
        refined = DenseCrf(crf_preset(setting)).refine(image, given)[0].numpy()
        other = float(((refined > 0.5) != foreground).mean())
        probability = recorded[f"{frame}.{setting}.probability"] / CRF_LEVELS
        comparisons += [
            absolute(f"{frame} {setting} other labels", other, 0.0, OTHER_LABELS_ALLOWED, "of all pixels"),
            absolute(f"{frame} {setting} probability", refined, probability, CRF_TOLERANCE),
        ]
    return comparisons


def _image(davis_root: Path, frame: str) -> torch.Tensor:
    sequence, _, number = frame.rpartition("_")
    picture = np.array(Image.open(davis_root / "JPEGImages" / "480p" / sequence / f"{number}.jpg"))
    return torch.from_numpy(picture).permute(2, 0, 1)


def _probabilities(low_resolution: np.ndarray, size: tuple[int, ...]) -> torch.Tensor:
    foreground = cv2.resize(low_resolution, (size[1], size[0]), interpolation=cv2.INTER_LINEAR)
    foreground = np.clip(0.1 + 0.8 * foreground, 0.05, 0.95)
    return torch.from_numpy(np.stack([foreground, 1 - foreground]))


def _stacked(pairs: torch.Tensor) -> torch.Tensor:
    """Turn channels of two frames side by side into a batch of all first frames, then all second ones."""
    return torch.cat(pairs.chunk(2, dim=1))


def _check_sequence(
    folder: Path, davis_root: Path, sequence: str, rows: list[dict[str, str]], summary: dict[str, object]
) -> list[Comparison]:
    annotations = davis_root / "Annotations" / "480p" / sequence
    predicted = torch.stack([_mask(folder / sequence / f"{row['frame']}.png") for row in rows])
    annotated = torch.stack([_mask(annotations / f"{row['frame']}.png") for row in rows])
    scores = {"J": region_similarity(predicted, annotated), "F": boundary_accuracy(predicted, annotated)}
    tolerances = {"J": J_TOLERANCE, "F": F_TOLERANCE}
    comparisons = [
        absolute(f"{sequence} {measure}", values, [float(row[measure]) for row in rows], tolerances[measure])
        for measure, values in scores.items()
    ]
    for key, recorded in summary.items():
        if key == "frames":
            comparisons.append(absolute(f"{sequence} frames", len(rows), recorded, 0))
            continue
        assert isinstance(recorded, dict)
        measure, _, selection = key.partition("_")
        kept = scores[measure][{"": slice(None), "without_first_and_last": slice(1, -1)}[selection]]
        ours = statistics(kept.tolist())
        comparisons += [
            absolute(f"{sequence} {key} {name}", getattr(ours, name), value, tolerances[measure])
            for name, value in recorded.items()
        ]
    return comparisons


def _checkpoint_of(name: str) -> str:
    return f"{name}_princeton_random.pth"


def _load(archive: Path) -> dict[str, np.ndarray]:
    with np.load(archive, allow_pickle=False) as arrays:
        return dict(arrays)


def _mask(path: Path) -> torch.Tensor:
    return torch.from_numpy(np.array(Image.open(path).convert("L")) > 127)


CHECKS: dict[str, Callable[[Path, Path], list[Comparison]]] = {
    "gwm_blended_loss": check_blended_loss,
    "raft_small": partial(check_raft, variant="raft-small"),
    "raft_large": partial(check_raft, variant="raft-large"),
    "davis_metrics": check_davis_metrics,
    "dino_vit_keys": check_dino_keys,
    "dense_crf": check_dense_crf,
    "amd_segment_flow": check_segment_flow,
    "amd_warp": check_warp,
    "amd_photometric_loss": check_photometric_loss,
    "imas_flow_residual": check_flow_reconstruction,
    "imas_flow_affine": check_flow_reconstruction,
    "maskformer_head": check_maskformer_head,
}
"""Checks by the name of the archive: the stem of an ``.npz`` file, or the name of a folder."""

COMPANIONS = {_checkpoint_of("raft_small"), _checkpoint_of("raft_large")}
"""Files that a check reads beside its archive."""
