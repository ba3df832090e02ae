"""Networks in batches, as on a GPU, against one frame per call, as on a CPU."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace

import pytest
import torch

from benchmarks.long_recording import traffic
from model.networks.mask_refiner import MaskRefiner
from model.video import batching, presets, refinement
from model.video.batching import batch_size, run_batch
from model.video.chunk import Networks
from model.video.predictor import VideoPredictor
from model.weights import load_state_dict
from tasks.weights.bundled import MASK_REFINER
from tests.architecture import ROOT
from tests.model.video.support import networks_of, student_masks
from tests.tasks.support.first_student import first_student

CPU = torch.device("cpu")
GPU = torch.device("cuda")
FRAMES = [frame[:64, :128].copy() for frame, _ in traffic(20, 8, speed_px=24)]


def loaded(network: torch.nn.Module, weights, device: torch.device, calls: list[int]) -> torch.nn.Module:
    network.load_state_dict(load_state_dict(weights))
    return counting(network.to(device).eval(), calls)


def counting(network: torch.nn.Module, calls: list[int]) -> torch.nn.Module:
    network.register_forward_pre_hook(lambda _, inputs: calls.append(len(inputs[0])))
    return network


def by_student(device: torch.device, calls: list[int]) -> torch.Tensor:
    student = first_student(64 * 128).to(device)
    counting(student.network, calls)
    return student_masks(FRAMES, networks_of(segmenter=student, device=device))


def by_refiner(device: torch.device, calls: list[int]) -> torch.Tensor:
    """The middle chunk is refined already, and the crops of the others vary in size."""
    networks = Networks(segmenter=first_student(64 * 128))
    chunk = VideoPredictor(presets.FIRST_STUDENT, networks).segment_chunk(FRAMES[:10])
    networks = replace(networks, refiner=loaded(MaskRefiner(), MASK_REFINER, device, calls), device=device)
    config = presets.FIRST_STUDENT.with_settings(refinement=replace(presets.FIRST_STUDENT.refinement, max_side_px=128))
    chunks = [replace(chunk, sharp_frames=frames) for frames in ((), range(10), ())]
    return torch.stack([each.soft_mask for each in VideoPredictor(config, networks).render(chunks, FRAMES[:10] * 3)])


PATHS = (by_student, by_refiner)


@pytest.mark.slow
@pytest.mark.parametrize("masks_of", PATHS)
def test_batches_give_the_masks_of_single_frames(masks_of, monkeypatch) -> None:
    single = []
    batched = []
    expected = masks_of(CPU, single)
    for module in (batching, refinement):
        monkeypatch.setattr(module, "uses_batches", lambda device: True)
    torch.testing.assert_close(masks_of(CPU, batched), expected, atol=1e-3, rtol=0)
    assert (expected > 0.5).float().mean() > 0.005
    assert set(single) == {1}
    assert sum(batched) == sum(single) > 1.5 * len(batched)


def test_samples_of_one_shape_share_a_call_and_keep_their_order() -> None:
    samples = [[torch.rand(rows, 3)] for rows in (2, 5, 2, 2, 5, 1)]
    calls = []
    found = run_batch(lambda inputs: calls.append(len(inputs)) or 2 * inputs, samples, CPU)
    assert calls == [3, 2, 1]
    assert all(torch.equal(result, 2 * sample) for result, (sample,) in zip(found, samples, strict=True))


def test_large_frames_make_small_batches() -> None:
    assert [batch_size(GPU, shape) for shape in ((192, 320), (240, 426), (2160, 3840))] == [16, 10, 1]
    assert batch_size(GPU, (2160, 3840, 3), refinement._MAX_BATCH_PIXELS) == 4
    assert batch_size(CPU, (192, 320)) == 1


def check_on_imitated_gpu() -> None:
    """Runs in a process of its own, because the imitated GPU patches torch."""
    from tests.imitated_gpu import DEVICE, OnDevice, waits

    for masks_of in PATHS:
        expected = masks_of(CPU, [])
        waits.clear()
        with OnDevice():
            torch.testing.assert_close(masks_of(DEVICE, []), expected, atol=1e-3, rtol=0)
        assert 0 < waits.total() <= 6, waits


@pytest.mark.minutes
def test_a_gpu_is_waited_for_once_per_batch() -> None:
    code = f"from {__name__} import check_on_imitated_gpu; check_on_imitated_gpu()"
    subprocess.run([sys.executable, "-c", code], cwd=ROOT, check=True)
