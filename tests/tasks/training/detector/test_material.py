"""The keyframes of a round: one file per node, which ends with its round."""

import os
import resource
from pathlib import Path

import numpy as np
import pytest
import torch.multiprocessing
from torch import distributed as dist

from tasks.base.errors import TrainingError
from tasks.training.detector.labels import LabelledFrame
from tasks.training.detector.samples import RoundMaterial

PLANES = [np.random.default_rng(side).integers(256, size=(side, 40, 8), dtype=np.uint8) for side in (16, 32, 16)]
WINDOWS = [([LabelledFrame(each, np.zeros(2), np.zeros((1, 2)), np.zeros((0, 2)))], []) for each in PLANES]


def open_files():
    """Return the inode and the size of each file of keyframes that this process holds."""
    links = (each for each in Path("/proc/self/fd").iterdir() if "gwm_keyframes_" in os.path.realpath(each))
    return {(each.stat().st_ino, each.stat().st_size) for each in links}


def test_keyframes_of_several_sizes_come_back_and_their_file_ends_with_them():
    before = open_files()
    material = RoundMaterial(WINDOWS)
    assert all(np.array_equal(material[index].planes, each) for index, each in enumerate(PLANES))
    assert len(open_files() - before) == 1
    del material
    assert open_files() <= before


def test_a_full_folder_is_named():
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (6000, limits[1]))
    try:
        with pytest.raises(TrainingError, match=r"do not fit into .* set TMPDIR"):
            RoundMaterial(WINDOWS)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)


def worker(rank, rendezvous):
    os.environ["GLOO_SOCKET_IFNAME"] = "lo"
    dist.init_process_group("gloo", init_method=f"file://{rendezvous}", rank=rank, world_size=2)
    material = RoundMaterial(WINDOWS)
    files = [None, None]
    dist.all_gather_object(files, open_files())
    assert files[0] == files[1]
    assert [size for _, size in files[0]] == [sum(each.nbytes for each in PLANES)]
    assert np.array_equal(material[2].planes, PLANES[2])


@pytest.mark.minutes(cpu=0.3)
def test_the_workers_of_a_node_share_one_file(tmp_path):
    torch.multiprocessing.spawn(worker, (tmp_path / "rendezvous",), nprocs=2)
