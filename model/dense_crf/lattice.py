"""Gaussian filtering of scattered points in d dimensions by the permutohedral lattice.

Adams, Baek and Davis, "Fast High-Dimensional Filtering Using the Permutohedral Lattice", Computer Graphics Forum 2010::

    splat   each point adds its value to the d + 1 corners of the simplex around it, by barycentric weights
    blur    along each of the d + 1 axes of the lattice: own value + half of both neighbours, where they exist
    slice   each point reads its corners by the same weights

Points are first lifted to the hyperplane of R^(d+1) whose coordinates sum to zero. Lattice points there have integer
coordinates that are all equal modulo d + 1, so d of the coordinates name a point; they are packed into one integer key.
"""

from __future__ import annotations

import math
from typing import no_type_check

import numpy as np
import numpy.typing as npt

from model.compiled import compiled
from model.errors import InputError

_LARGEST_KEY = 2**62  # of int64, with room for intermediate sums
_LARGEST_COORDINATE = 2**24  # float32 can not tell larger whole numbers apart
_HASH_FACTOR = np.uint64(0x9E3779B97F4A7C15)  # 2^64 over the golden ratio: multiplicative hashing (Knuth, vol. 3, 6.4)

Floats = npt.NDArray[np.float32]


class Lattice:
    """A Gaussian filter of unit standard deviation over n points, with symmetric normalisation.

    ``total`` [n] is the filter's response to all ones, about 1 everywhere.
    """

    def __init__(self, points: Floats) -> None:
        """Place points [n, d] with coordinates from 0 up. Raises InputError when they span too many lattice cells."""
        scales, strides = _geometry(points.max(0))
        self._strides = strides
        num_points = len(points)
        num_corners = len(strides)
        self._weights = np.empty((num_points, num_corners), np.float32)
        keys = np.empty((num_points, num_corners), np.int64)
        _place(points, scales, strides, keys, self._weights)
        num_bits = math.ceil(math.log2(2 * keys.size))
        # at most half full
        table = np.zeros(1 << num_bits, np.int32)
        shift = np.uint64(64 - num_bits)
        self._corners = np.empty(keys.shape, np.uint32)
        distinct = np.empty(keys.size, np.int64)
        size = _number(keys, self._corners, distinct, table, shift)
        self._neighbours = np.full((2, num_corners, size), size, np.uint32)  # entry ``size`` of the lattice stays 0
        _find_neighbours(distinct[:size], table, shift, strides, self._neighbours)
        ones = np.ones(num_points, np.float32)
        self._weights /= np.sqrt(self.filter(ones))[:, None]
        self.total = self.filter(ones)

    def filter(self, values: Floats) -> Floats:
        """Return filtered values [n]."""
        filtered = np.empty_like(values)
        buffers = np.zeros((2, self._neighbours.shape[2] + 1), np.float32)
        _filter(values, self._corners, self._weights, self._neighbours, buffers, self._strides, filtered)
        return filtered


def _geometry(largest: Floats) -> tuple[tuple[np.float32, ...], tuple[int, ...]]:
    """Return the scale of each of d coordinates, and what a step along each of d + 1 lattice coordinates adds to a key.

    The first lattice coordinate follows from the others, so its step adds 0.
    """
    num_features = len(largest)
    # Adams et al. 2010, sections 3.1 and 3.2: the orthogonal lift, and the spread of splat, blur and slice.
    spread = (num_features + 1) * math.sqrt(2 / 3)
    scales = [spread / math.sqrt((axis + 1) * (axis + 2)) for axis in range(num_features)]
    lifted = [scale * float(bound) for scale, bound in zip(scales, largest, strict=True)]
    margin = 2 * (num_features + 1) + 1  # corners around the outermost points, and neighbours of those
    num_values = [
        math.ceil(sum(lifted[axis:])) + math.ceil(axis * lifted[axis - 1]) + 2 * margin
        for axis in range(1, num_features + 1)
    ]
    if max(num_values) > _LARGEST_COORDINATE or math.prod(num_values) > _LARGEST_KEY:
        raise InputError(
            f"features up to {', '.join(f'{bound:.3g}' for bound in largest)} standard deviations: the lattice "
            f"would have {' x '.join(f'{count:.3g}' for count in num_values)} places, expected at most 2^24 along "
            "an axis and 2^62 in all; use larger standard deviations"
        )
    strides = (0, *(math.prod(num_values[:axis]) for axis in range(num_features)))
    return tuple(np.float32(scale) for scale in scales), strides


@compiled
@no_type_check
def _place(points, scales, strides, keys, weights):
    """Write keys [n, d + 1] and barycentric weights [n, d + 1] of the corners around each point."""
    size = len(strides)
    lifted = np.empty(size, np.float32)
    offset = np.empty(size, np.float32)
    whole = np.empty(size, np.int32)
    rank = np.empty(size, np.int32)
    order = np.empty(size, np.int32)
    diagonal = sum(strides)  # what a step of one along all coordinates adds to a key
    for point in range(len(points)):
        lifted[0] = 0
        for axis in range(size - 1, 0, -1):
            scaled = points[point, axis - 1] * scales[axis - 1]
            lifted[axis] = lifted[0] - np.float32(axis) * scaled
            lifted[0] += scaled
        _find_simplex(strides, lifted, whole, offset, rank)
        key = np.int64(0)
        for axis in range(size):
            order[rank[axis]] = axis
            key += strides[axis] * whole[axis] * size
        keys[point, 0] = key
        weights[point, 0] = np.float32(1) + offset[order[size - 1]] - offset[order[0]]
        for corner in range(1, size):
            turned = order[size - corner]
            key += diagonal - size * strides[turned]
            keys[point, corner] = key
            weights[point, corner] = offset[order[size - 1 - corner]] - offset[turned]


@compiled
@no_type_check
def _find_simplex(strides, lifted, whole, offset, rank):
    """Write the nearest lattice point with remainder 0, in units of d + 1, the distance to it, and how that ranks.

    strides: a tuple, whose length numba knows, so that the loops are unrolled.
    """
    size = len(strides)
    excess = 0
    for axis in range(size):
        whole[axis] = np.int32(np.rint(lifted[axis] / np.float32(size)))
        offset[axis] = lifted[axis] - np.float32(whole[axis] * size)
        excess += whole[axis]
        rank[axis] = 0
    for axis in range(size):
        for other in range(axis + 1, size):
            behind = offset[axis] < offset[other]
            rank[axis] += behind
            rank[other] += not behind
    for axis in range(size):  # the nearest values need not sum to zero: move those that were rounded farthest
        rank[axis] += excess
        turn = np.int32(rank[axis] < 0) - np.int32(rank[axis] >= size)
        rank[axis] += turn * size
        whole[axis] += turn
        offset[axis] = (lifted[axis] - np.float32(whole[axis] * size)) / np.float32(size)


@compiled
@no_type_check
def _number(keys, numbers, distinct, table, shift):
    """Assign consecutive indices to the distinct keys [n, d + 1], record each index's key, and return their count."""
    count = 0
    for point in range(keys.shape[0]):
        for corner in range(keys.shape[1]):
            key = keys[point, corner]
            if point > 0 and keys[point - 1, corner] == key:  # most neighbouring pixels share corners
                numbers[point, corner] = numbers[point - 1, corner]
                continue
            slot = _find_slot(key, distinct, table, shift)
            if table[slot] == 0:
                distinct[count] = key
                count += 1
                table[slot] = count
            numbers[point, corner] = table[slot] - 1
    return count


@compiled
@no_type_check
def _find_slot(key, keys, table, shift):
    """Return a key's slot in the hash table, or the empty slot where it belongs."""
    slot = np.int64((np.uint64(key) * _HASH_FACTOR) >> shift)
    while table[slot] > 0 and keys[table[slot] - 1] != key:
        slot = (slot + 1) & (len(table) - 1)
    return slot


@compiled
@no_type_check
def _find_neighbours(keys, table, shift, strides, neighbours):
    """Write the indices of both neighbours of each lattice point along each axis; missing ones are left unchanged."""
    size = len(strides)
    for axis in range(size):
        step = size * strides[axis] - sum(strides)  # d along the axis, -1 along all others
        for number in range(len(keys)):
            found = table[_find_slot(keys[number] + step, keys, table, shift)]
            if found > 0:
                neighbours[0, axis, number] = found - 1
                neighbours[1, axis, found - 1] = number


@compiled
@no_type_check
def _filter(values, corners, weights, neighbours, buffers, strides, filtered):
    """Splat, blur and slice. ``strides`` is a tuple, whose length numba knows, so that short loops are unrolled."""
    source = buffers[0]
    target = buffers[1]
    source[:] = 0
    for point in range(len(values)):
        for corner in range(len(strides)):
            source[corners[point, corner]] += weights[point, corner] * values[point]
    for axis in range(neighbours.shape[1]):
        after = neighbours[0, axis]
        before = neighbours[1, axis]
        for number in range(len(source) - 1):
            target[number] = source[number] + np.float32(0.5) * (source[before[number]] + source[after[number]])
        source, target = target, source
    for point in range(len(values)):
        value = np.float32(0)
        for corner in range(len(strides)):
            value += weights[point, corner] * source[corners[point, corner]]
        filtered[point] = value
