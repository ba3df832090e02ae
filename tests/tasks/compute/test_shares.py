"""Who works where, decided from what Ray says of its nodes: no Ray and no GPU is needed."""

from __future__ import annotations

import pytest

from tasks.base.errors import ConfigError
from tasks.base.settings import Settings
from tasks.compute.shares import HERE, MAX_ACTOR_CPUS, MAX_PENDING_ACTORS, Needs, Node, PoolResources, size_pool
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.ingest.worker import needs_of
from tasks.prediction.spec import PredictorSpec

GB = 1e9
MACHINE = {"CPU": 16.0, "memory": 64 * GB}
WITH_GPU = {**MACHINE, "GPU": 1.0}
RECIPE = Recipe(schema_version=SCHEMA_VERSION, gaps=(1,), flow_estimator="dis")
RAFT_RECIPE = RECIPE.model_copy(update={"flow_estimator": "raft-large"})
DIS = needs_of([RECIPE])
RAFT = needs_of([RECIPE, RAFT_RECIPE])
CLIP = PredictorSpec().needs


def shared(needs: Needs, *nodes: Node, items: int = 1000, **settings: object) -> PoolResources:
    return size_pool(needs, nodes, items, Settings.model_validate(settings))


def test_a_gpu_makes_nothing_slower() -> None:
    """DIS runs on the CPU, whatever there is beside it."""
    assert shared(DIS, WITH_GPU) == shared(DIS, MACHINE)
    assert (shared(DIS, WITH_GPU).num_actors, shared(DIS, WITH_GPU).device) == (16, "cpu")
    assert shared(DIS, WITH_GPU, device="cuda").num_actors == 16
    copies = needs_of([RECIPE.model_copy(update={"gaps": (), "flow_estimator": "none"})])  # no optical flow at all
    assert shared(copies, WITH_GPU).num_actors == 16


@pytest.mark.parametrize(
    ("needs", "node", "items", "expected"),
    [
        (DIS, MACHINE, 4, (4, 4, 0)),  # few videos: each has the threads of four CPUs
        (RAFT, WITH_GPU, 1000, (1, 16, 1)),
        (RAFT, {**MACHINE, "GPU": 2.0}, 1000, (2, 8, 1)),
        (CLIP, WITH_GPU, 4, (4, 4, 0.25)),  # all CPUs refine masks and read video beside one GPU
        (CLIP, WITH_GPU, 2, (2, 8, 0.5)),
        (CLIP, {**MACHINE, "GPU": 8.0}, 1000, (16, 1, 0.5)),  # quarters would leave half of the GPUs idle
        (CLIP, {"CPU": 16.0, "memory": 12 * GB}, 1000, (3, 5, 0)),  # a minute of 1080p takes 3.5 GB
        (CLIP, {"CPU": 2.0, "memory": 1 * GB}, 1000, (1, 2, 0)),
    ],
)
def test_work_has_all_that_it_can_use(needs: Needs, node: Node, items: int, expected: tuple[int, float, float]) -> None:
    share = shared(needs, node, items=items)
    assert (share.num_actors, share.num_cpus, share.num_gpus) == expected
    assert share.device == ("cuda" if expected[2] else "cpu")
    assert share.num_threads == expected[1]
    assert share.num_actors * share.memory <= node["memory"]
    assert share.num_waiting == 0


@pytest.mark.parametrize(
    ("node", "actors", "expected"),
    [
        ({"CPU": 2.0}, 4, (4, 0.5, 0)),
        ({"CPU": 8.0}, 2, (2, 4, 0)),
        ({"CPU": 8.0, "GPU": 1.0}, 4, (4, 2, 0.25)),
        ({"CPU": 8.0, "GPU": 2.0}, 3, (3, 2, 0.5)),  # two on one GPU, one on the other
        ({"CPU": 8.0, "GPU": 1.0}, 6, (6, 1, 0.1666)),  # 0.1667 would be more than one GPU in all
        ({"CPU": 2.0}, 3, (3, 0.6666, 0)),
        ({"CPU": 2.0}, 0, (0, 0, 0)),
    ],
)
def test_the_number_of_actors_can_be_demanded(node: Node, actors: int, expected: tuple[float, ...]) -> None:
    share = shared(RAFT, node, ingest_actors=actors)
    assert (share.num_actors, share.num_cpus, share.num_gpus) == expected
    assert share.num_threads >= 1


def test_a_gpu_can_be_left_alone_and_not_invented() -> None:
    assert shared(RAFT, WITH_GPU, device="cpu").device == "cpu"
    with pytest.raises(ConfigError, match="sees no GPU"):
        shared(RAFT, MACHINE, device="cuda")
    driver = {"CPU": 0.0, "GPU": 1.0, "memory": GB}  # a node that lends no CPU lends no GPU
    assert shared(RAFT, driver, MACHINE) == shared(RAFT, MACHINE)


def test_what_a_cluster_has_no_room_for_waits_in_its_queue() -> None:
    """Ray's autoscaler acts on requests that wait."""
    # infra/kuberay.yaml
    head = {"memory": 8 * GB}
    node = {"CPU": 8.0, "memory": 48 * GB, "GPU": 1.0}
    there = shared(DIS, head, node, ray_address="auto")
    assert (there.num_actors, there.num_cpus, there.num_waiting) == (8, 1, MAX_PENDING_ACTORS)
    assert shared(DIS, head, node, node, ray_address="auto", items=20).num_waiting == 4
    assert shared(DIS, head, node, ray_address="auto", ingest_actors=8).num_waiting == 0
    none_yet = shared(DIS, head, ray_address="auto", items=20)
    assert (none_yet.num_actors, none_yet.num_cpus, none_yet.num_waiting) == (1, 1, 19)


def test_requests_fit_every_node_that_does_the_work() -> None:
    small = {"CPU": 2.0, "memory": 8 * GB}
    large = {"CPU": 16.0, "memory": 64 * GB}
    assert (shared(CLIP, small, large).num_actors, shared(CLIP, small, large).num_cpus) == (18, 1)
    assert (shared(CLIP, small, large, items=9).num_actors, shared(CLIP, small, large, items=9).num_cpus) == (9, 2)


@pytest.mark.parametrize(
    ("needs", "cpu_nodes", "items", "device", "expected"),
    [
        (CLIP, 0, 1000, "auto", (4, 12, 1)),
        (CLIP, 10, 1000, "auto", (4, 92, 1)),
        (CLIP, 10, 10, "auto", (4, 6, 3)),  # the GPU is filled first
        (CLIP, 10, 3, "auto", (3, 0, 5)),
        (CLIP, 10, 1000, "cuda", (4, 0, 4)),
        (RAFT, 10, 1000, "auto", (1, 0, 16)),
    ],
)
def test_cpus_are_not_idle_beside_one_gpu(
    needs: Needs, cpu_nodes: int, items: int, device: str, expected: tuple[int, int, int]
) -> None:
    """Expected: actors with the GPU, actors without it, and the CPUs of each."""
    share = shared(needs, WITH_GPU, *[{"CPU": 8.0, "memory": 32 * GB}] * cpu_nodes, items=items, device=device)
    assert (share.num_actors - share.num_without_gpu, share.num_without_gpu, share.num_cpus) == expected


def test_few_clips_have_a_machine_for_themselves_but_no_node_of_a_cluster() -> None:
    assert shared(CLIP, MACHINE, items=1).num_cpus == 16
    assert shared(CLIP, MACHINE, items=1, ray_address="auto").num_cpus == MAX_ACTOR_CPUS


def test_nothing_is_reserved_for_work_done_here() -> None:
    assert shared(CLIP, WITH_GPU, ingest_actors=0) == HERE
