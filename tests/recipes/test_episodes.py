"""The rendered scenes and the loss weights from which ``ForegroundNetwork`` learns."""

import numpy as np
import pytest
import torch

from model.networks.foreground_network import Foreground
from recipes.cameras.material import mask_core
from recipes.cameras.noise import SIZE
from recipes.cameras.scene import FILMED, SceneFrame
from recipes.cameras.vehicles import random_vehicle
from recipes.episodes import pixel_weights
from recipes.foreground_loss import foreground_loss


def test_the_core_of_a_mask_loses_its_rim_and_keeps_a_thin_limb():
    mask = np.zeros((60, 60), bool)
    mask[10:40, 10:40] = mask[40:55, 24] = True
    core = mask_core(mask)
    assert core[12:38, 12:38].all()
    assert not core[10].any()
    assert core[45:53, 24].all()
    assert not core[~mask].any()


def test_particles_and_small_figures_count_most_and_the_doubtful_parts_of_a_pseudo_label_not_at_all():
    ids = np.zeros(SIZE, np.uint8)
    nothing = np.zeros(SIZE, bool)
    ids[10:40, 10:40] = FILMED
    ids[10:40, 60:80] = 1
    ids[50:55, 80:85] = 2
    image = np.full((*SIZE, 3), 200, np.uint8)
    particles = nothing.copy()
    image[30:40, 10:25] = 20
    particles[60, 60] = True
    weights = pixel_weights(SceneFrame(image=image, ids=ids, is_waiting=nothing, shadows=nothing, particles=particles))
    assert weights[10, 25] == weights[35, 18] == 0  # the rim, and a dark lower edge
    assert weights[25, 25] == weights[35, 32] == weights[10, 70] == 1  # a rendered figure's rim is exact
    assert weights[60, 60] > weights[52, 82] > weights[60, 20] > weights[25, 42] == 1


def test_a_pixel_without_weight_gets_no_gradient():
    logits = torch.zeros(1, 8, 8, requires_grad=True)
    weights = torch.ones(1, 8, 8)
    weights[:, :4] = 0
    found = Foreground(logits, torch.zeros(1, 2, 2), torch.ones(1, 4, 2, 2))
    foreground_loss(found, torch.ones(1, 8, 8), weights, torch.zeros(1, 2, 2), torch.ones(1, 5, 2, 2)).total.backward()
    assert not logits.grad[:, :4].any()
    assert (logits.grad[:, 4:] < 0).all()


@pytest.mark.parametrize("heading", [0.0, 0.7, np.pi / 2, 4.0])
def test_a_vehicle_that_is_seen_from_above_covers_its_footprint(heading):
    image, solid = random_vehicle(np.random.default_rng(0), 80.0, heading, np.pi / 2)
    x, y = np.add(solid.ground_px[:4], (image.shape[1] / 2, image.shape[0])).T
    area = abs(x @ np.roll(y, 1) - y @ np.roll(x, 1)) / 2
    rows, columns = np.nonzero(image[..., 3] > 127)
    assert len(rows) == pytest.approx(area, rel=0.12)
    assert (columns.mean(), rows.mean()) == pytest.approx((x.mean(), y.mean()), abs=1.5)
