"""Learn what a click means from masks that ``gwm segment`` made; nobody draws or clicks anything.

::

    gwm segment footage/*.mp4 --quick --out segmented
    python -m tasks.recipes.click_network segmented click_network.safetensors

Masks are made wrong: a part is missing or too much, a whole object is, or the edges are. The network learns to find the
part that was changed from a click into its middle. Parts are patches that look alike.
"""

from __future__ import annotations

import argparse
import logging
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.fitting import LightAdamW
from model.losses.soft_iou import soft_iou
from model.methods import Things
from model.networks.unet import BlockUNet
from model.weights import save_state_dict
from tasks.footage import iterate_frames
from tasks.review.nearby import build_network, described, inputs_of
from tasks.review.pixels import SIZE, around
from tasks.segmentation import footage_of
from tasks.segmentation.objects import read_clip_ids
from tasks.tracking import load_things_model

logger = logging.getLogger(__name__)

_FRAMES, _PARTITIONS = 3, 6  # of each clip; of each frame
_LEAST_PIXELS, _MOST_SHARE = 150, 0.8  # of a window that is marked
_LEAST_PART = 25  # pixels
_WITHOUT_FEATURES = 0.15  # of the samples: where the features can not be had, clicks work as well as they can
_BATCH, _LEARNING_RATE = 8, 2e-3


@dataclass(frozen=True, kw_only=True, eq=False)
class Example:
    """A window of a frame. ids: of its objects. parts: ways to cut it into patches that look alike."""

    picture: Float[Tensor, "3 h w"]
    ids: UInt8[np.ndarray, "h w"]
    features: Float[Tensor, "c r k"]
    could_move: Float[Tensor, "r k"]
    parts: tuple[UInt8[np.ndarray, "h w"], ...]


def read_examples(results: Path, things: Things, random: np.random.Generator) -> Iterator[Example]:
    """Yield some frames of each clip in a folder of results."""
    for folder in sorted(path.parent for path in results.glob("*/result.json")):
        ids = list(read_clip_ids(folder))
        wanted = {round(place) for place in np.linspace(1, len(ids) - 2, _FRAMES)}
        for frame, marked in zip(iterate_frames(footage_of(folder)), ids, strict=True):
            if frame.index not in wanted or not marked.any():
                continue
            window = around(marked > 0)
            inside = window.cut(marked, cv2.INTER_NEAREST)
            if not _LEAST_PIXELS < np.count_nonzero(inside) < _MOST_SHARE * inside.size:
                continue
            picture = window.cut(frame.image)
            features, could_move = described(things, frame.image, window)
            yield Example(
                picture=torch.from_numpy(picture).permute(2, 0, 1).float(),
                ids=inside,
                features=features,
                could_move=could_move,
                parts=tuple(_parts(features, int(count), random) for count in random.integers(5, 24, _PARTITIONS)),
            )


def _parts(features: Float[Tensor, "c r k"], count: int, random: np.random.Generator) -> UInt8[np.ndarray, "h w"]:
    """Cut a window into ``count`` kinds of patches, by k-means."""
    own = F.normalize(features - features.mean((1, 2), keepdim=True), dim=0)
    cells = own.flatten(1).T
    kinds = cells[random.choice(len(cells), count, replace=False)]
    for _ in range(5):
        nearest = F.one_hot((cells @ kinds.T).argmax(1), count).float()
        kinds = F.normalize(nearest.T @ cells + 1e-6 * kinds, dim=1)
    alike = F.interpolate(torch.einsum("crk,nc->nrk", own, kinds)[None], SIZE, mode="bilinear", align_corners=False)
    return alike[0].argmax(0).numpy().astype(np.uint8)


def spoilt(example: Example, random: np.random.Generator) -> Bool[np.ndarray, "h w"] | None:
    """Return a mask of the example with an error; None where this one can not be made."""
    marked = example.ids > 0
    how = random.choice(["missing", "too much", "object", "edges"], p=[0.33, 0.3, 0.22, 0.15])
    if how == "object":
        marked = marked & (example.ids != random.choice(np.unique(example.ids[marked])))
    elif how != "edges":
        pool = marked if how == "missing" else ~marked
        part = _one_part(example, pool, marked, random)
        if part is None:
            return None
        marked = marked ^ part
    if how == "edges" or random.random() < 0.5:
        side = 2 * int(random.integers(1, 6 if how == "edges" else 3)) + 1
        change = cv2.dilate if random.random() < 0.5 else cv2.erode
        moved = change(marked.astype(np.uint8), np.ones((side, side), np.uint8)) > 0
        noise = cv2.GaussianBlur(random.random(SIZE, np.float32), (0, 0), 15)
        marked = np.where(noise > np.median(noise), moved, marked)
    return marked


def _one_part(
    example: Example, pool: Bool[np.ndarray, "h w"], marked: Bool[np.ndarray, "h w"], random: np.random.Generator
) -> Bool[np.ndarray, "h w"] | None:
    """Return a connected part of the pool that looks alike, mostly one beside what is marked."""
    kinds = example.parts[random.integers(len(example.parts))]
    near, most = cv2.dilate(marked.astype(np.uint8), np.ones((5, 5), np.uint8)) > 0, 0.7 * np.count_nonzero(marked)
    found = []
    for kind in np.unique(kinds[pool]):
        count, regions, sizes, _ = cv2.connectedComponentsWithStats(((kinds == kind) & pool).astype(np.uint8))
        found += [regions == part for part in range(1, count) if _LEAST_PART < sizes[part, 4] < most]
    beside = [part for part in found if (part & near).any()]
    found = beside if beside and random.random() < 0.8 else found
    return found[random.integers(len(found))] if found else None


def draw_sample(
    examples: Sequence[Example], random: np.random.Generator
) -> tuple[Float[Tensor, "8 h w"], Float[Tensor, "h w"]]:
    """Return what the network sees of a click on an error, and the pixels to change."""
    while True:
        example = examples[int(random.integers(len(examples)))]
        marked = spoilt(example, random)
        if marked is None:
            continue
        wrong = (marked != (example.ids > 0)).astype(np.uint8)
        count, regions, sizes, _ = cv2.connectedComponentsWithStats(wrong)
        if count < 2 or sizes[1:, 4].max() < _LEAST_PART:
            continue
        error = regions == 1 + sizes[1:, 4].argmax()
        depth = cv2.distanceTransform(np.pad(error.astype(np.uint8), 1), cv2.DIST_L2, 5)[1:-1, 1:-1]
        rows, columns = np.nonzero(depth >= random.uniform(0.4, 1) * depth.max())  # people miss the middle
        place = random.integers(len(rows))
        row, column = int(rows[place]), int(columns[place])
        adds, knows = not marked[row, column], random.random() > _WITHOUT_FEATURES
        light = (example.picture - 118) * random.uniform(0.7, 1.3) + 118 + random.uniform(-25, 25)
        seen = inputs_of(
            light.clamp(0, 255),
            torch.from_numpy(marked != adds),
            (column, row),
            example.features if knows else None,
            example.could_move if knows else None,
            adds=adds,
        )
        target = torch.from_numpy(error).float()
        return (seen.flip(-1), target.flip(-1)) if random.random() < 0.5 else (seen, target)


def learn(examples: Sequence[Example], num_steps: int, random: np.random.Generator) -> BlockUNet:
    """Train the network."""
    torch.manual_seed(0)
    network = build_network().train()
    optimiser = LightAdamW(network)
    for step in range(num_steps):
        seen, wanted = map(torch.stack, zip(*(draw_sample(examples, random) for _ in range(_BATCH)), strict=True))
        may_change, logits = seen[:, 3], network(seen)[0][:, 0]
        each = F.binary_cross_entropy_with_logits(logits, wanted, reduction="none") * may_change
        missed = 1 - soft_iou(logits.sigmoid() * may_change, wanted)
        loss = (each.sum((1, 2)) / may_change.sum((1, 2)).clamp_min(1)).mean() + 0.5 * missed.mean()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(network.parameters(), 2.0)
        optimiser.step(_LEARNING_RATE * min(1, (step + 1) / 50) * (1 + math.cos(math.pi * step / num_steps)) / 2)
        if step % 100 == 99:
            logger.info("step %d of %d: loss %.3f", step + 1, num_steps, loss.item())
    return network.eval()


def main(arguments: list[str] | None = None) -> None:
    """Learn from a folder of results, and write the weights."""
    parser = argparse.ArgumentParser(prog="python -m tasks.recipes.click_network", description=main.__doc__)
    parser.add_argument("results", type=Path, help="folder that gwm segment wrote")
    parser.add_argument("weights", type=Path, help="file to write")
    parser.add_argument("--steps", type=int, default=2500)
    options = parser.parse_args(arguments)
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    random = np.random.default_rng(0)
    examples = list(read_examples(options.results, load_things_model(), random))
    logger.info("%d frames", len(examples))
    network = learn(examples, options.steps, random)
    save_state_dict({name: value.half() for name, value in network.state_dict().items()}, options.weights)


if __name__ == "__main__":
    main()
