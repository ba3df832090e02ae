"""Checkpoints of AMD and RCF in their authors' names become models with all of their weights."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch

from tasks.base.errors import WeightsError
from tasks.registry.imports import ImportRequest, import_checkpoint
from tasks.registry.model_files import load_model
from tests.shared import GOLDEN, shared_or_skip
from tests.tasks.support.checkpoints import released_segmenter
from tests.tasks.support.training_data import local_settings

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ["amd", "rcf"])
def test_a_released_segmenter_is_a_model(name: str, tmp_path: Path) -> None:
    state = released_segmenter(shared_or_skip(GOLDEN), name)
    torch.save({"state_dict": state, "epoch": 199}, tmp_path / "last.ckpt")
    request = ImportRequest(source=str(tmp_path / "last.ckpt"), out=str(tmp_path / "out"))
    imported = import_checkpoint(request, local_settings(tmp_path))
    assert imported.kind == f"model of experiment {name}_released"
    method = load_model(str(tmp_path / "out")).method
    assert (method.num_segments, len(method.state_dict())) == (3, len(state))
    assert sorted(float(tensor.double().sum()) for tensor in method.state_dict().values()) == pytest.approx(
        sorted(float(tensor.double().sum()) for tensor in state.values())
    )


@pytest.mark.parametrize(("lost", "message"), [("conv_seg.bias", "bias is missing"), ("convs.0.", "no decode_head2")])
def test_half_a_checkpoint_is_an_error(lost: str, message: str, tmp_path: Path) -> None:
    state = released_segmenter(shared_or_skip(GOLDEN), "amd")
    torch.save({name: tensor for name, tensor in state.items() if lost not in name}, tmp_path / "less.pth")
    with pytest.raises(WeightsError, match=message):
        import_checkpoint(ImportRequest(source=str(tmp_path / "less.pth")), local_settings(tmp_path))
