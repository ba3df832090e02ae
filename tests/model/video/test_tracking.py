"""Objects of a clip, told apart: squares whose place, looks and motion are known exactly."""

from __future__ import annotations

import pytest
import torch

from model.video._flow import ChunkFlow
from model.video.tracking._association import ComponentTracker
from model.video.tracking.instances import InstanceEmbedding, InstanceTracking

SIZE = (32, 64)


def scene(*lefts: list[int | None], top: int = 10, side: int = 8) -> tuple[torch.Tensor, torch.Tensor]:
    """Return which square is seen at each pixel [t, h, w], and each frame's motion to the next one.

    lefts: column of each square in every frame, or None where it is hidden. Later squares cover earlier ones.
    """
    num = len(lefts[0])
    truth = torch.zeros(num, *SIZE, dtype=torch.long)
    motion = torch.zeros(num, *SIZE, dtype=torch.long)
    for number, places in enumerate(lefts, 1):
        for time, left in enumerate(places):
            if left is None:
                continue
            after = places[time + 1] if time + 1 < num else None
            truth[time, top : top + side, left : left + side] = number
            motion[time, top : top + side, left : left + side] = 0 if after is None else after - left
    return truth, motion


class ExactFlow(ChunkFlow):
    """Propagates ids with the true motion; each pixel knows only that of its own square."""

    def __init__(self, truth: torch.Tensor, motion: torch.Tensor) -> None:
        self.truth = truth
        self.motion = motion

    def propagate_ids(self, ids: torch.Tensor, start: int, end: int) -> torch.Tensor:
        gap = 1 if end > start else -1
        for frame in range(start, end, gap):
            earlier = min(frame, frame + gap)
            moved = torch.zeros_like(ids)
            for number in self.truth[frame + gap].unique().tolist():
                step = int(self.motion[earlier][self.truth[earlier] == number].float().mean().nan_to_num()) * gap
                moved = torch.where(self.truth[frame + gap] == number, ids.roll(step, 1), moved)
            ids = moved
        return ids


def objects_of(truth: torch.Tensor, motion: torch.Tensor, stride: int = 1) -> torch.Tensor:
    times = list(range(0, len(truth), stride))
    clusters = torch.zeros(len(times), *SIZE, dtype=torch.long)
    return InstanceTracking().assign_ids(truth > 0, clusters, times, ExactFlow(truth, motion))[0].long()


def pairs(ids: torch.Tensor, truth: torch.Tensor) -> set[tuple[int, int]]:
    """Return which id lies on which square anywhere in the clip."""
    inside = truth > 0
    return set(zip(truth[inside].tolist(), ids[inside].tolist(), strict=True))


@pytest.mark.parametrize("stride", [1, 3])
def test_two_alike_squares_that_part_are_two_objects_throughout(stride: int) -> None:
    truth, motion = scene([20 - t for t in range(16)], [28 + t for t in range(16)])
    ids = objects_of(truth, motion, stride)
    assert ids.amax() == 2
    assert not ids[truth == 0].any()
    assert len(pairs(ids, truth)) == 2


def test_two_alike_squares_that_cross_keep_their_ids() -> None:
    truth, motion = scene([2 + 2 * t for t in range(24)], [50 - 2 * t for t in range(24)])
    ids = objects_of(truth, motion)
    apart = [*range(8), *range(18, 24)]
    assert len(pairs(ids[apart], truth[apart])) == 2
    assert all(len(pairs(each[None], seen[None])) <= 2 for each, seen in zip(ids, truth, strict=True))


def test_a_square_that_pauses_or_hides_comes_back_as_the_same_object() -> None:
    hides = [*range(2, 10), *[None] * 8, *range(18, 26)]
    truth, motion = scene(hides, [*range(40, 44), *[44] * 16, *range(44, 48)])
    assert len(pairs(objects_of(truth, motion), truth)) == 2


def test_a_square_that_a_pole_cuts_in_two_for_a_moment_is_one_object() -> None:
    truth, motion = scene([10 + t for t in range(24)])
    truth[:, :, 22:24] = 0
    assert objects_of(truth, motion).amax() == 1


def test_different_appearances_make_two_clusters() -> None:
    generator = torch.Generator().manual_seed(0)
    looks = torch.nn.functional.normalize(torch.randn(2, 16, generator=generator), dim=1)
    looks[1] = torch.nn.functional.normalize(looks[1] - (looks[1] @ looks[0]) * looks[0], dim=0)  # at a right angle
    which = (torch.arange(12) > 7).long().expand(5, 8, 12)
    noise = 0.1 * torch.randn(5, 16, 8, 12, generator=generator)
    features = torch.nn.functional.normalize(looks[which].movedim(-1, 1) + noise, dim=1)
    inside = torch.ones(5, 8, 12)
    clusters = InstanceTracking().cluster_centres(features, inside)
    assert torch.allclose((clusters @ looks.T).abs(), torch.eye(2), atol=0.1)
    inside[:, :, 8:] = 0.6
    inside[0, 0, 11] = 1
    assert len(InstanceTracking().cluster_centres(features, inside)) == 2, "a thin object fills hardly any patch"
    inside[:, :, 8:] = 0
    assert len(InstanceTracking().cluster_centres(features, inside)) == 1
    assert InstanceTracking().cluster_centres(features, torch.zeros(5, 8, 12)).isfinite().all()


def test_features_become_unit_vectors() -> None:
    vectors = InstanceEmbedding(8, 4)(torch.randn(2, 8, 3, 5))
    assert torch.allclose(vectors.norm(dim=1), torch.ones(2, 3, 5))


def test_an_object_of_which_a_speck_is_left_keeps_its_id() -> None:
    carried, where = torch.zeros(2, 20, 20, dtype=torch.long)
    carried[:, :10] = 1
    where[5:7, 5:7] = 1
    assert torch.equal(ComponentTracker().match(carried, where, min_area=1.0, count=1), where)
