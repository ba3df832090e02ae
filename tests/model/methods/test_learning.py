"""Each published method learns an object from its motion, and learns none where only the camera moves."""

from __future__ import annotations

from dataclasses import replace

import pytest
import torch
from torch.nn import functional as F

from model.losses.photometric import cell_correlation, segment_translations
from model.methods.on_dino import AmdDinoConfig
from model.networks.segment_flow import SegmentFlow
from model.types import FramePair
from tests.model.methods.test_dino import CONFIGS, DINO, SIZE, attached, batch_of

AMD = AmdDinoConfig(dino=replace(DINO, decoder="linear"), image_size=SIZE, num_segments=2)
METHODS = {"gwm": CONFIGS["blended"], "imas": replace(CONFIGS["imas"], num_segments=3), "amd": AMD}
SIDE = 24


def texture(*size):
    return F.interpolate(torch.rand(1, 1, size[0] // 3, size[1] // 3), size, mode="bicubic")[0].clamp(0, 1)


def scene(camera, own_motion):
    """A red square before a grey background, both textured. Displacements are (columns, rows)."""
    background = (60 + 130 * texture(*SIZE)).repeat(3, 1, 1)
    square = torch.tensor([170.0, 0, 0])[:, None, None] + 80 * texture(*SIZE)
    top, left = (int(torch.randint(4, side - SIDE - 4, ())) for side in SIZE)
    mask = torch.zeros(SIZE, dtype=torch.bool)
    mask[top : top + SIDE, left : left + SIDE] = True
    motion = (camera[0] + own_motion[0], camera[1] + own_motion[1])
    later = square.roll(motion, (2, 1)).where(mask.roll(motion, (1, 0)), background.roll(camera, (2, 1)))
    flow = torch.tensor(motion)[:, None, None].where(mask, torch.tensor(camera)[:, None, None]).float()
    return FramePair(gap=1, image=square.where(mask, background).byte(), later_image=later.byte(), flow=flow, mask=mask)


@pytest.mark.slow
@pytest.mark.parametrize("moves", [True, False], ids=["moving square", "camera only"])
@pytest.mark.parametrize("name", METHODS)
def test_a_square_is_learned_only_if_it_moves(name, moves):
    method = attached(METHODS[name])
    cameras = [(2, 0), (-2, 2), (0, -2), (2, 2)] * 2
    motions = [(-4, 0), (4, 0), (0, 4), (-4, -4)] * 2
    pairs = [scene(camera, motion if moves else (0, 0)) for camera, motion in zip(cameras, motions, strict=True)]
    batch = batch_of(method, *pairs)
    optimiser = torch.optim.Adam(method.parameters(), 0.01)
    for _ in range(40):
        optimiser.zero_grad()
        method(batch).total.backward()
        optimiser.step()
    unseen = scene((0, 0), (0, 0))
    masks = method.eval().segment(unseen.image[None]).probabilities[0]
    truth = unseen.mask[::2, ::2]
    contrast = float((masks[:, truth].mean(1) - masks[:, ~truth].mean(1)).clamp_min(0).sum())  # 1 for a perfect split
    assert contrast > 0.6 if moves else contrast < 0.35


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_the_warm_up_of_amd_puts_the_object_into_the_first_segment(seed):
    method = attached(replace(AMD, num_segments=5, outlier_weight=0.1))
    torch.manual_seed(seed)
    cameras = [(2, 0), (-2, 2), (0, -2), (2, 2)] * 2
    motions = [(-4, 0), (4, 0), (0, 4), (-4, -4)] * 2
    batch = batch_of(method, *map(scene, cameras, motions))
    optimiser = torch.optim.Adam(method.parameters(), 0.01)
    for step in range(30):
        optimiser.zero_grad()
        (terms := method(batch, step / 30)).total.backward()
        optimiser.step()
    assert terms.total == terms.parts["photometric"]  # the warm-up has ended
    unseen = scene((0, 0), (0, 0))
    masks = method.eval().segment(unseen.image[None]).probabilities[0]
    truth = unseen.mask[::2, ::2]
    assert masks[0, truth].mean() > 0.6 > 4 * masks[0, ~truth].mean()


def test_the_translation_of_each_segment_is_measured_to_a_fraction_of_a_pixel():
    torch.manual_seed(0)
    pair = scene(camera=(-3, 1), own_motion=(10, -4))
    first, second = (
        F.avg_pool2d(image.float().mean(0)[None, None], 2) / 255 for image in (pair.image, pair.later_image)
    )
    inside = F.avg_pool2d(pair.mask[None, None].float(), 2)
    correlation = cell_correlation(first[0, 0], second[0, 0])[None]
    found = segment_translations(first, second, correlation, torch.cat([1 - inside, inside], 1))
    torch.testing.assert_close(found[0], torch.tensor([[-1.5, 0.5], [3.5, -1.5]]), atol=0.25, rtol=0)


def test_normalised_features_show_an_untrained_motion_network_where_an_image_has_moved(monkeypatch):
    from model.optical_flow import pwc_networks

    correlate = pwc_networks.local_correlation
    seen = []
    monkeypatch.setattr(pwc_networks, "local_correlation", lambda *both: seen.append(correlate(*both)) or seen[-1])
    torch.manual_seed(0)
    image = torch.cat([texture(64, 128) for _ in range(3)])
    frames = torch.stack([image, image.roll(8, 2)])
    right = {}
    for normalises in (False, True):
        SegmentFlow(normalises=normalises)(frames, torch.ones(2, 1, 8, 16))
        right[normalises] = float(
            (seen[-1][0].argmax(0) == 4 * 9 + 4 + 2).float().mean()
        )  # 2 cells of 4 px to the right
    assert right[True] > 0.8 > 2 * right[False]
