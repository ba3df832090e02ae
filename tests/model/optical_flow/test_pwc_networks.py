"""PWC-lite and PWC-Net against second implementations; AMD's segment flow is held to recorded numbers elsewhere."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest
import torch
import torch.nn.functional as F
from torch import Tensor, nn

from model.errors import InputError, WeightsError
from model.networks.segment_flow import SegmentFlow
from model.optical_flow.pwc import convert_arflow_checkpoint, convert_pwc_checkpoint
from model.optical_flow.pwc_networks import RADIUS, PwcLite, PwcNet, local_correlation, warp_inside
from model.weights import fit_state_dict
from tests.model.optical_flow import reference_pwc as reference


def images(height: int = 128, width: int = 192) -> tuple[Tensor, Tensor]:
    """A smooth random image and the same two pixels further right, so that there is motion to follow."""
    noise = torch.rand(1, 3, height // 4, width // 4 + 1, generator=torch.Generator().manual_seed(0))
    wide = F.interpolate(noise, (height, width + 4), mode="bilinear", align_corners=False)
    return wide[..., 2 : width + 2], wide[..., :width]


def test_correlation_compares_each_feature_with_those_around_its_place() -> None:
    """Against unfolded neighbourhoods, and for features that moved by (3, -2)."""
    first, second = torch.randn(2, 2, 16, 12, 17, generator=torch.Generator().manual_seed(0), dtype=torch.float64)
    neighbours = F.unfold(second, 2 * RADIUS + 1, padding=RADIUS).unflatten(1, (16, -1))  # (b, c, d, n)
    expected = torch.einsum("bcn,bcdn->bdn", first.flatten(2), neighbours).unflatten(2, (12, 17)) / 16
    torch.testing.assert_close(local_correlation(first, second), expected, rtol=0, atol=1e-14)
    few = [features[:1, :2, :3, :4].clone().requires_grad_() for features in (first, second)]
    assert torch.autograd.gradcheck(partial(local_correlation, radius=1), few)
    scene = F.normalize(torch.randn(1, 16, 30, 40, generator=torch.Generator().manual_seed(0)), dim=1)
    peaks = local_correlation(scene[..., 8:20, 8:25], scene[..., 5:17, 10:27]).argmax(1)
    assert (peaks[:, RADIUS:-RADIUS, RADIUS:-RADIUS] == (3 + RADIUS) * 9 - 2 + RADIUS).all()
    with torch.autocast("cpu", dtype=torch.bfloat16):
        lowered = local_correlation(scene, scene)
    torch.testing.assert_close(lowered, local_correlation(scene, scene), rtol=0, atol=0)


def num_parameters(network: nn.Module) -> int:
    return sum(parameter.numel() for parameter in network.parameters())


def test_parameter_counts_are_the_published_ones() -> None:
    assert num_parameters(SegmentFlow()) == 1_721_714  # AMD's released code
    assert round(num_parameters(PwcLite()) / 1e6, 2) == 2.24  # ARFlow's paper
    network = PwcNet()
    # PWC-Net's paper has two convolutions per level and 8.75 million parameters; the released network has three
    third = sum(num_parameters(level[-1]) for level in network.pyramid.levels)
    assert round((num_parameters(network) - third) / 1e6, 2) == 8.75


@pytest.mark.slow
@pytest.mark.parametrize(
    "names", [reference.nvlabs_names(), reference.sniklaus_names("module")], ids=["NVlabs", "sniklaus"]
)
@torch.no_grad()
def test_pwc_net_equals_a_second_implementation_on_each_ports_weights(names: dict[str, Callable[..., str]]) -> None:
    state = reference.random_pwc_net(names)
    network = PwcNet()
    fit_state_dict(network, convert_pwc_checkpoint(state), "random weights")
    first, second = images()
    flow = network(network.encode(first), network.encode(second))
    expected = reference.pwc_net(state, names, first, second)
    assert expected.abs().max() > 2  # pixels, so that warping matters
    assert (flow - expected).abs().max() <= 1e-4


@torch.no_grad()
def test_arflow_equals_a_second_implementation() -> None:
    state = reference.random_arflow()
    network = PwcLite()
    fit_state_dict(network, convert_arflow_checkpoint(state), "random weights")
    first, second = images()
    flows = network(network.encode(first), network.encode(second))
    expected = reference.arflow(state, first, second)
    assert expected.abs().max() > 1
    assert (flows[-1] - expected).abs().max() <= 1e-4
    assert [flow.shape[-1] for flow in flows] == [3, 6, 12, 24, 48]


def test_a_layer_that_is_never_read_may_be_there_and_others_may_not() -> None:
    names = reference.nvlabs_names()
    state = reference.random_pwc_net(names)
    unread = {"deconv2.weight": torch.zeros(2, 2, 4, 4), "deconv2.bias": torch.zeros(2)}  # as in the released file
    converted = convert_pwc_checkpoint(state | unread)
    assert {name: tensor.shape for name, tensor in converted.items()} == {
        name: tensor.shape for name, tensor in PwcNet().state_dict().items()
    }
    two_per_level = {name: tensor for name, tensor in state.items() if "aa." not in name}  # NVlabs' first version
    for other in (two_per_level, state | {"conv7a.0.weight": torch.zeros(1)}, reference.random_arflow()):
        with pytest.raises(WeightsError, match="does not fit PwcNet"):
            fit_state_dict(PwcNet(), convert_pwc_checkpoint(other), "other")


def test_our_own_names_and_those_of_data_parallel_pass() -> None:
    ours = PwcLite().state_dict()
    assert convert_arflow_checkpoint(ours).keys() == ours.keys()
    pwc_net = PwcNet().state_dict()
    newer_names = reference.random_pwc_net(reference.sniklaus_names("net"))
    assert convert_pwc_checkpoint(pwc_net).keys() == convert_pwc_checkpoint(newer_names).keys() == pwc_net.keys()
    arflow = reference.random_arflow()
    wrapped = {f"module.{name}": tensor for name, tensor in arflow.items()}
    assert convert_arflow_checkpoint(wrapped).keys() == convert_arflow_checkpoint(arflow).keys() == ours.keys()


@pytest.mark.parametrize(("height", "width"), [(64, 100), (100, 64), (0, 64)])
def test_sides_that_can_not_be_halved_six_times_are_errors(height: int, width: int) -> None:
    with pytest.raises(InputError, match=rf"images of {height}x{width} .* multiples of 64"):
        PwcLite().encode(torch.zeros(1, 3, height, width))


def test_warped_features_are_whole_or_absent() -> None:
    features = torch.ones(1, 2, 4, 6)
    right = torch.zeros(1, 2, 4, 6)
    right[:, 0] = 1.5
    assert warp_inside(features, right)[0, 0, 2].tolist() == [1.0, 1.0, 1.0, 1.0, 0.0, 0.0]


def moving_network() -> SegmentFlow:
    """Return a network whose segments no longer rest, as all do before the first step of a training."""
    torch.manual_seed(0)
    network = SegmentFlow()
    torch.nn.init.normal_(network.head[-1].weight, std=0.01)
    return network


@torch.no_grad()
def test_hard_segments_move_as_one_and_an_empty_one_is_harmless() -> None:
    network = moving_network()
    masks = torch.zeros(1, 3, 32, 48)
    # the third segment is empty
    masks[:, 0, :, :24] = 1
    masks[:, 1, :, 24:] = 1
    first, second = images()
    finest = network(torch.cat([first, second]), masks.expand(2, -1, -1, -1))[0][0]
    assert finest.isfinite().all()
    left, right = finest[:, :, :88].flatten(1), finest[:, :, -88:].flatten(1)  # away from the interpolated border
    assert left.std(1).max() < 1e-6
    assert right.std(1).max() < 1e-6
    assert (left.mean(1) - right.mean(1)).abs().max() > 1e-4


def test_every_parameter_of_the_trained_network_gets_a_gradient() -> None:
    network = moving_network()
    masks = torch.rand(2, 5, 16, 24).softmax(1).requires_grad_()
    loss = sum((flow**2).sum() for flow in network(torch.cat(images()), masks))
    assert isinstance(loss, Tensor)
    loss.backward()
    assert all(parameter.grad is not None and parameter.grad.any() for parameter in network.parameters())
    assert masks.grad is not None
    assert masks.grad.abs().sum() > 0
