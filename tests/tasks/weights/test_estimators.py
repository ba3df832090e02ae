"""Optical flow estimators and frame gaps by name."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torchvision.models.optical_flow import raft_small

from model.errors import InputError, WeightsError
from model.optical_flow.estimator import clip_flows
from model.weights import sha256_of
from tasks.weights.catalogue import NAMED_WEIGHTS
from tasks.weights.fetch import cached_file
from tasks.weights.optical_flow import DEFAULT_WEIGHTS, ESTIMATORS, build_estimator, parse_gaps
from tests.model.optical_flow.reference_pwc import nvlabs_names, random_arflow, random_pwc_net
from tests.shared import GOLDEN, shared_or_skip


@pytest.fixture(scope="module")
def random_weights(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Files in the formats of torchvision's, ARFlow's and PWC-Net's authors."""
    folder = tmp_path_factory.mktemp("random")
    files = {name: folder / f"{name}.pth" for name in ("raft-small", "arflow", "pwc")}
    torch.save(raft_small(weights=None).state_dict(), files["raft-small"])
    torch.save({"epoch": 1, "state_dict": random_arflow()}, files["arflow"])
    torch.save({"state_dict": random_pwc_net(nvlabs_names())}, files["pwc"])
    return files


@pytest.mark.slow
@pytest.mark.parametrize("name", ESTIMATORS)
def test_the_name_asked_for_is_the_name_recorded(name: str, random_weights: dict[str, Path]) -> None:
    network = ESTIMATORS[name][0]
    if network == "dis":
        assert (build_estimator(name).name, build_estimator(name).weights_sha256) == (name, None)
        return
    weights = random_weights.get(network) or shared_or_skip(GOLDEN / "raft_large_princeton_random.pth")
    estimator = build_estimator(name, str(weights))
    assert (estimator.name, estimator.weights_sha256) == (name, sha256_of(weights))
    if network in ("arflow", "pwc"):
        frames = [torch.full((3, 40, 60), value, dtype=torch.uint8) for value in (50, 60)]
        first, _ = clip_flows(estimator, frames, (1,))
        assert first[1] is not None
        assert first[1].shape == (2, 40, 60)


def test_wrong_names_and_weights_are_errors(random_weights: dict[str, Path]) -> None:
    for arguments, message in (
        (("raft",), r"no optical flow estimator 'raft'.*raft-large"),
        (("dis", "C_T_V2"), "DIS optical flow takes no weights, got C_T_V2"),
        (("pwc",), r"'pwc' needs weights.*one of pwc-chairs, pwc-sintel"),
        (("raft-large", "raft-thing.pth"), r"no weights 'raft-thing\.pth' for raft-large.*raft-large-c-t-v1"),
        (("raft-small", "raft-things"), "raft-things are weights of raft-large for raft-small"),
        (("raft-large", str(random_weights["raft-small"])), "does not fit RAFT"),
        (("pwc", str(random_weights["arflow"])), "does not fit PwcNet"),
    ):
        with pytest.raises((InputError, WeightsError), match=message):
            build_estimator(*arguments)


def test_raft_has_default_weights_and_knows_torchvisions_names(
    random_weights: dict[str, Path], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(tmp_path))
    name = DEFAULT_WEIGHTS["raft-small"]
    weights = random_weights["raft-small"]
    monkeypatch.setitem(NAMED_WEIGHTS, name, replace(NAMED_WEIGHTS[name], sha256=sha256_of(weights)))
    shutil.copy(weights, cached_file(name))
    for given in (None, "C_T_V1", name):
        assert build_estimator("raft-small", given).weights_sha256 == sha256_of(weights)


def test_gaps_are_a_preset_or_a_list() -> None:
    assert [parse_gaps(text) for text in ("davis", "1,-1", "5")] == [(1, -1, 2, -2), (1, -1), (5,)]
    for text in ("", "kinetics", "1,0", "1,1", "1,x", "1.5"):
        with pytest.raises(InputError, match="expected davis, segtrack, fbms"):
            parse_gaps(text)
