"""The project meets the recorded numbers, and the checks notice when a number, a file or a mask is another one."""

from __future__ import annotations

import shutil
from pathlib import Path

import numpy as np
import pytest
import torch

from tests.golden.__main__ import main
from tests.golden.checks import CHECKS, COMPANIONS
from tests.golden.comparison import absolute, relative
from tests.shared import DAVIS, GOLDEN, shared_or_skip


@pytest.mark.parametrize("name", list(CHECKS))
def test_recorded_numbers_are_met(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    shared_or_skip(GOLDEN)
    assert main([str(GOLDEN), "--only", name]) == 0
    assert capsys.readouterr().out.startswith(f"ok    {name}")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "array", "change"),
    [
        ("gwm_blended_loss", "small.loss", 2e-9),
        ("gwm_blended_loss", "peaky.grad", 2e-7),
        ("gwm_blended_loss", "k2.reconstruction", 2e-7),
        ("maskformer_head", "logits", 1e-4),  # of logits that reach 2.7
        ("raft_small", "flow", 1e-4),  # of a flow that reaches 7 px
        ("amd_segment_flow", "flow_backward0", 2e-5),  # of a flow that reaches 12 px
        ("amd_warp", "warped", 2e-6),
        ("imas_flow_residual", "grad_masks", 2e-3),
        ("imas_flow_affine", "affine_flow", 2e-5),  # of a flow that reaches 10 px
        ("amd_photometric_loss", "loss", 2e-5),
        ("amd_photometric_loss", "grad3", 2e-3),
    ],
)
def test_an_altered_array_is_a_miss(
    name: str, array: str, change: float, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with np.load(shared_or_skip(GOLDEN / f"{name}.npz")) as arrays:
        content = dict(arrays)
    values = content[array].copy()
    values.flat[np.abs(values).argmax()] *= 1 + change
    np.savez(tmp_path / f"{name}.npz", **(content | {array: values}))
    for companion in COMPANIONS:
        shutil.copyfile(GOLDEN / companion, tmp_path / companion)
    assert main([str(tmp_path)]) == 1
    assert f"MISS  {name}.npz" in capsys.readouterr().out


@pytest.mark.slow
def test_other_labels_of_the_crf_and_other_davis_scores_are_a_miss(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with np.load(shared_or_skip(GOLDEN / "dense_crf.npz")) as arrays:
        content = {name: arrays[name] for name in arrays if name.startswith("blackswan") and ".rcf." not in name}
    labels = content["blackswan_00010.gwm.foreground"].reshape(-1)[::500]
    labels[:] = ~labels
    np.savez(tmp_path / "dense_crf.npz", **content)
    shutil.copytree(GOLDEN / "davis_metrics", tmp_path / "davis_metrics", copy_function=shutil.copyfile)
    (tmp_path / "davis_metrics").chmod(0o755)
    scores = tmp_path / "davis_metrics" / "per_frame.csv"
    scores.write_text(scores.read_text().replace("0.95044", "0.95045", 1))
    assert main([str(tmp_path), "--davis", str(shared_or_skip(DAVIS))]) == 1
    assert [line[:4] for line in capsys.readouterr().out.splitlines()] == ["MISS", "MISS"]


def test_unknown_and_broken_files_are_a_miss(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([str(tmp_path)]) == 1  # nothing to check
    shutil.copyfile(shared_or_skip(GOLDEN) / "amd_warp.npz", tmp_path / "amd_warp.npz")
    (tmp_path / "raft_small.npz").write_bytes(b"PK")
    (tmp_path / "notes.txt").write_text("what is this?")
    assert main([str(tmp_path)]) == 1
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[:2] for line in lines] == [
        ["ok", "amd_warp.npz"],
        ["MISS", "notes.txt"],
        ["MISS", "raft_small.npz"],
    ]
    with pytest.raises(SystemExit):
        main([str(tmp_path), "--only", "raft_tiny"])


def test_comparisons_miss_on_nan_and_other_shapes_are_an_error() -> None:
    recorded = np.array([1.0, -4.0])
    assert relative("x", torch.tensor([1.0, -4.0]), recorded, 1e-9).relative_error == 0
    assert absolute("x", recorded + 0.5, recorded, 1.0).relative_error == pytest.approx(0.125)
    assert not absolute("x", [1.0, float("nan")], recorded, 1e9).passed
    with pytest.raises(ValueError, match=r"shape \(1,\), recorded \(2,\)"):
        relative("x", [1.0], recorded, 1e-9)
    with pytest.raises(ValueError, match="not finite"):
        relative("x", recorded, [1.0, float("inf")], 1e-9)
