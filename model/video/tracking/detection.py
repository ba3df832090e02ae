"""Detects the objects in the foreground of one frame, and divides its pixels among their boxes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import reduce

import cv2
import numpy as np
import torch
from jaxtyping import Float

from model.masks.boxes import Box, Boxes, box_areas, box_iou, boxes_of, intersections
from model.masks.ids import nearest_id
from model.masks.regions import Region, components, regions_in
from model.masks.resize import resize_area, resize_linear
from model.masks.shapes import Image, Mask
from model.networks.foreground_network import CELL_PX, InstanceNetwork, Instances, instances_in
from model.video.tracking.atlas import Tile, nearby_groups, pack

_MIN_SCORE = 0.3
_PLAIN_SCORE = 0.3  # of a connected component in which the network has found no centre

# calibrate a fine-tuned network, which is surer of its errors too
_TUNED_POWER = 0.6
_TUNED_MIN_SCORE = 0.4

_MIRRORED_POWER = 0.42  # raises the scores, because the mean of two heat maps has lower peaks

# The atlas scales a group by its height, so it shrinks the members of a deep crowd until it cannot tell them apart.
# A group is such a crowd if it has so many centres, with such a score and such a longer side.
CROWD_OBJECTS = 8
_CENTRE_SCORE = 0.4
_MAX_SIDE_PX = 64

_AGREEMENT = 0.7  # the IoU from which a cell's vote counts for a box
_DUPLICATE = 0.5  # the IoU of non-maximum suppression
_MIN_OVERLAP = 0.25  # of the smaller of a box and a component, for the box to claim pixels of the component
_FIT = 0.4  # the IoU from which a component is the object of a box
_CENTRALITY = 5.0  # the weight of a pixel's distance from a box's centre, beside its vote
_PAD = 0.1  # of its sides, by which a box is enlarged for that
_NUM_BANDS = 4
_NEIGHBOURS = np.ones((3, 3), np.uint8)

_Votes = tuple[Region, Float[np.ndarray, "h w 4"]]
"""A group of components, and the box that each of its cells votes for."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Detections:
    """The candidates for objects in one frame, and the connected components of its foreground."""

    size: tuple[int, ...]
    boxes: Boxes
    """They include the hidden parts of an object; with the bundled network, as far as the foreground reaches."""
    scores: Float[np.ndarray, " n"]
    appearances: Float[np.ndarray, "n d"]
    """The logarithms of the mean colours in horizontal bands."""
    parts: Sequence[Region]
    votes: Mapping[Region, _Votes]

    def claims(self, boxes: Boxes) -> np.ndarray:
        """Return whether each box [rows] may get pixels of each component [columns]."""
        return _claims(boxes, self.parts)

    def divide(self, boxes: Mapping[int, Box]) -> dict[int, Region]:
        """Give each foreground pixel to the box that it votes for. Boxes without a pixel are left out."""
        numbers = np.array(list(boxes))
        table = np.reshape(list(boxes.values()), (-1, 4))
        objects = dict[int, Region]()
        iou = box_iou(table, boxes_of(self.parts))
        fits = iou >= iou.max(1, keepdims=True, initial=_FIT)
        is_foreign = fits.any(1, keepdims=True) & fits.any(0) & ~fits  # two objects that do not touch share nothing
        for part, is_claimed in zip(self.parts, (self.claims(table) & ~is_foreign).T, strict=True):
            owners = numbers[is_claimed].tolist()
            if not owners:
                continue
            pieces = _split(part, table[is_claimed], self.votes.get(part)) if len(owners) > 1 else {0: part}
            for index, piece in pieces.items():
                number = owners[index]
                objects[number] = objects[number].joined(piece) if number in objects else piece
        return objects


def detect(
    image: Image,
    mask: Mask,
    network: InstanceNetwork | None,
    min_area: float,
    *,
    adds_mirror: bool = False,
    cells: Float[np.ndarray, "6 h w"] | None = None,
) -> Detections:
    """Return the objects of a mask; without a network or cells, its components.

    Args:
        image: the frame.
        mask: its foreground.
        network: divides each group of components at a common scale.
        min_area: smaller components are left out; a fraction of the frame.
        adds_mirror: whether ``network`` also sees the mirror image, and both outputs are averaged.
        cells: from the ``DetectorNetwork`` that has found the mask. They divide crowds of small objects, and leave
            the other groups to ``network``.
    """
    parts = components(mask, round(min_area * mask.size))[1]
    groups = {reduce(Region.joined, group): group for group in nearby_groups(parts)} if parts else {}
    boxes = np.zeros((0, 4))
    scores = np.zeros(0)
    voted = dict[Region, np.ndarray]()
    if groups and cells is not None:
        boxes, scores, voted = _read_cells(cells, list(groups), 0 if network is None else CROWD_OBJECTS)
    if network is not None and (rest := [group for group in groups if group not in voted]):
        more_boxes, more_scores, votes_by_tile = _run(
            network, [Tile.of(image, group, network.zoom) for group in rest], adds_mirror=adds_mirror
        )
        boxes = np.concatenate([boxes, more_boxes])
        scores = np.concatenate([scores, more_scores])
        voted |= zip(rest, votes_by_tile, strict=True)
    boxes = boxes.clip(0, mask.shape[::-1] * 2)
    votes = {part: (group, own) for group, own in voted.items() for part in groups[group]}
    missed = boxes_of(parts)[~_claims(boxes, parts).any(0)]
    boxes = np.concatenate([boxes, missed])
    scores = np.append(scores, [_PLAIN_SCORE if votes else 1.0] * len(missed))
    appearances = appearances_of(image, mask, boxes)
    return Detections(size=mask.shape, boxes=boxes, scores=scores, appearances=appearances, parts=parts, votes=votes)


@torch.inference_mode()
def _run(
    network: InstanceNetwork, tiles: Sequence[Tile], *, adds_mirror: bool
) -> tuple[Boxes, Float[np.ndarray, " n"], list[np.ndarray]]:
    """Return the boxes at the peaks of the heat map, their scores, and the votes of each tile."""
    *inputs, coverage, places = pack(tiles, with_positions=(is_tuned := network.perspective is not None))
    forward = network.with_mirror if adds_mirror else network
    found = forward(*(torch.from_numpy(each).to(network.head.weight.device) for each in inputs))
    heat, votes = decode_boxes(found)
    for tile, (rows, columns) in zip(tiles, places, strict=True):
        width, height = tile.cell_size_px.tolist()
        origin = tile.group.left - width * columns.start, tile.group.top - height * rows.start
        left, top, across, down = (0, 0, *tile.frame_size[::-1]) if is_tuned else tile.group.xywh
        scaled = votes[rows, columns] * ((width, height) * 2) + origin * 2
        votes[rows, columns] = np.minimum(np.maximum(scaled, (left, top) * 2), (left + across, top + down) * 2)
    power = _TUNED_POWER if is_tuned else _MIRRORED_POWER if adds_mirror else 0.5
    heat = heat**power * (coverage > 0)
    return *find_peaks(heat, votes, _TUNED_MIN_SCORE if is_tuned else _MIN_SCORE), [votes[place] for place in places]


def _read_cells(
    cells: Float[np.ndarray, "6 h w"], groups: Sequence[Region], min_objects: int
) -> tuple[Boxes, Float[np.ndarray, " n"], dict[Region, np.ndarray]]:
    """Like ``_run``, for the groups that have at least ``min_objects`` centres of small objects."""
    heat, votes = decode_boxes(instances_in(torch.from_numpy(cells)))
    heat = np.sqrt(heat)
    votes *= CELL_PX
    is_small = (votes[..., 2:] - votes[..., :2]).max(2) <= _MAX_SIDE_PX
    is_centre = is_small & (heat > _CENTRE_SCORE) & (heat == cv2.dilate(heat, _NEIGHBOURS))
    is_covered = np.zeros(heat.shape, bool)
    voted = {}
    for group in groups:
        window = tuple(slice(span.start // CELL_PX, -(-span.stop // CELL_PX)) for span in group.box)
        if is_centre[window].sum() < min_objects:  # which is far cheaper than its own cells
            continue
        own = _cells_of(group)
        if is_centre[own].sum() >= min_objects:
            is_covered[own] = True
            left, top, width, height = group.xywh
            votes[own] = votes[own].clip((left, top) * 2, (left + width, top + height) * 2)
            voted[group] = votes[window]
    return *find_peaks(heat * is_covered, votes, _MIN_SCORE), voted


def _cells_of(group: Region) -> tuple[np.ndarray, np.ndarray]:
    """Return the rows and columns of the cells that hold a pixel of a group."""
    margins = [(span.start % CELL_PX, -span.stop % CELL_PX) for span in group.box]
    padded = np.pad(group.mask, margins).astype(np.float32)
    rows, columns = np.nonzero(resize_area(padded, tuple(side // CELL_PX for side in padded.shape)))
    return rows + group.top // CELL_PX, columns + group.left // CELL_PX


def decode_boxes(found: Instances) -> tuple[Float[np.ndarray, "h w"], Float[np.ndarray, "h w 4"]]:
    """Return the product of each cell's heat and quality, and the box that it votes for, in cells."""
    heat, quality = (each.sigmoid().cpu().numpy() for each in found[:2])
    votes = found.distances_px.permute(1, 2, 0).cpu().numpy() * (np.array([-1, -1, 1, 1], np.float32) / CELL_PX)
    votes[..., ::2] += np.arange(0.5, heat.shape[1], dtype=np.float32)[:, None]
    votes[..., 1::2] += np.arange(0.5, heat.shape[0], dtype=np.float32)[:, None, None]
    return heat * quality, votes


def find_peaks(
    heat: Float[np.ndarray, "h w"], votes: Float[np.ndarray, "h w 4"], min_score: float
) -> tuple[Boxes, Float[np.ndarray, " n"]]:
    """Return the boxes at the peaks of a heat map and their scores, by box voting and non-maximum suppression."""
    is_voter = heat > min_score
    is_peak = is_voter & (heat == cv2.dilate(heat, _NEIGHBOURS))
    order = np.argsort(-heat[is_peak])
    voters = votes[is_voter]
    weights = (box_iou(votes[is_peak][order], voters) > _AGREEMENT) * heat[is_voter] ** 6
    boxes = weights @ voters / weights.sum(1, keepdims=True)
    is_kept = np.ones(len(boxes), bool)
    for better, worse in np.argwhere(np.triu(box_iou(boxes, boxes) > _DUPLICATE, 1)).tolist():
        is_kept[worse] &= not is_kept[better]
    return boxes[is_kept], heat[is_peak][order][is_kept]


def _claims(boxes: Boxes, parts: Sequence[Region]) -> np.ndarray:
    own = boxes_of(parts)
    margins = _PAD * (boxes[:, 2:] - boxes[:, :2])
    shared = intersections(boxes + np.hstack([-margins, margins]), own)
    return np.asarray(shared > _MIN_OVERLAP * np.minimum(box_areas(boxes)[:, None], box_areas(own)))


def appearances_of(image: Image, mask: Mask, boxes: Boxes) -> Float[np.ndarray, "n d"]:
    """Return the logarithms of the mean foreground colours in horizontal bands of each box."""
    bands = np.reshape([_band_colours(image, mask, box) for box in boxes.tolist()], (-1, _NUM_BANDS, 4))
    return np.asarray(np.log(255 * bands[..., :3] / (bands[..., 3:] + 1e-3) + 24).reshape(-1, 3 * _NUM_BANDS))


def _band_colours(image: Image, mask: Mask, box: Sequence[float]) -> np.ndarray:
    """Return the mean premultiplied RGBA of each band, without the box's sides, where its neighbours show."""
    left, top, right, bottom = box
    side = (right - left) / 5
    window = np.s_[int(top) : int(bottom) + 1, int(left + side) : int(right - side) + 1]
    pixels = cv2.copyTo(cv2.cvtColor(image[window], cv2.COLOR_RGB2RGBA), mask[window].view(np.uint8))
    return cv2.resize(pixels, (1, _NUM_BANDS), interpolation=cv2.INTER_AREA).astype(np.float32)


def _split(part: Region, boxes: Boxes, votes: _Votes | None) -> dict[int, Region]:
    """Return the pieces of a component by the index of their box. Pixels outside all boxes go to the nearest piece."""
    lowest = np.where(part.mask, np.float32(np.inf), np.float32(-1))
    owners = np.zeros(part.mask.shape, np.uint16)
    if votes:
        group, cells = votes
        inside = Region(part.left - group.left, part.top - group.top, part.mask).box
        voted = resize_linear(cells, group.mask.shape)[inside]
    windows = np.rint(boxes - (part.left, part.top) * 2).clip(0, part.mask.shape[::-1] * 2).astype(int).tolist()
    rows, columns = (np.arange(span.start + 0.5, span.stop, dtype=np.float32) for span in part.box)
    for number, (box, (left, top, right, bottom)) in enumerate(zip(boxes.tolist(), windows, strict=True), 1):
        if left == right or top == bottom:
            continue
        window = np.s_[top:bottom, left:right]
        width = box[2] - box[0]
        height = box[3] - box[1]
        across = (columns[left:right] - box[0]) / width - 0.5
        down = (rows[top:bottom, None] - box[1]) / height - 0.5
        cost = _CENTRALITY * (np.square(across) + np.square(down))
        if votes:
            cost += cv2.transform(cv2.absdiff(voted[window], tuple(box)), np.array([[1 / width, 1 / height] * 2]) / 4)
        owners[window][cost < lowest[window]] = number
        np.minimum(lowest[window], cost, out=lowest[window])
    owners = (nearest_id(owners) if owners.any() else np.uint16(1)) * part.mask
    return {
        n - 1: Region(part.left + each.left, part.top + each.top, each.mask) for n, each in regions_in(owners).items()
    }
