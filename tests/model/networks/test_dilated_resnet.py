"""The network of AMD and IMAS: published sizes, and torchvision's dilated ResNet-50 with the same weights."""

from __future__ import annotations

import pytest
import torch
from torch import nn
from torchvision.models import resnet50

from model.networks.dilated_resnet import DilatedHead, DilatedSegmenter, dilated_resnet50

AMD = ((1, 1), (2, 2))
RCF = ((1, 2), (2, 4))


def num_parameters(*networks: nn.Module) -> int:
    return sum(parameter.numel() for network in networks for parameter in network.parameters())


@pytest.mark.slow
def test_parameter_counts_are_those_of_the_released_code() -> None:
    with torch.device("meta"):
        amd = DilatedSegmenter(num_segments=5, dilations=AMD, merge_features=False, width_divisor=1)
        rcf = DilatedSegmenter(num_segments=4, dilations=RCF, merge_features=True, width_divisor=1)
        assert num_parameters(amd) == 28_818_757
        assert num_parameters(rcf, DilatedHead(4096, 16)) == 39_440_468


@pytest.mark.slow
def test_rcf_has_torchvisions_dilations() -> None:
    """torchvision dilates as RCF does: the first block of a stage as much as the stage before."""
    reference = resnet50(replace_stride_with_dilation=[False, True, True]).eval()
    backbone = dilated_resnet50(RCF).eval()
    backbone.load_pretrained(reference.state_dict(), "torchvision")
    images = torch.randn(1, 3, 64, 96)
    with torch.no_grad():
        x = reference.maxpool(reference.relu(reference.bn1(reference.conv1(images))))
        x = reference.layer4(reference.layer3(reference.layer2(reference.layer1(x))))
        levels = backbone(images)
    torch.testing.assert_close(levels[-1], x, atol=1e-4, rtol=1e-4)
    assert [level.shape[-2:] for level in levels] == [(16, 24), (8, 12), (8, 12), (8, 12)]


def test_amd_dilates_the_last_stage_only() -> None:
    resnet = dilated_resnet50(AMD, 16).resnet
    dilations = [{block.conv2.dilation for block in stage} for stage in (resnet.layer3, resnet.layer4)]
    assert dilations == [{(1, 1)}, {(2, 2)}]


@pytest.mark.parametrize(("merge_features", "stride"), [(True, 4), (False, 8)])
def test_merged_features_double_the_resolution(merge_features: bool, stride: int) -> None:
    network = DilatedSegmenter(num_segments=3, dilations=RCF, merge_features=merge_features, width_divisor=16)
    logits, features = network(torch.randn(2, 3, 64, 96))
    assert logits.shape == (2, 3, 64 // stride, 96 // stride)
    assert features.shape == (2, 128, 8, 12)
