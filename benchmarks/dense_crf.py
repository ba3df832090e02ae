"""The fully connected CRF of one 480x854 frame with two labels: ours against pydensecrf, one thread.

If pydensecrf is installed, it runs in turn with ours; otherwise a time measured before is printed and marked as such.
Its sdist does not build with Cython 3. It builds with an older one after deleting the generated ``pydensecrf/*.cpp``.

The frame is synthetic, with texture and noise that give bilateral lattices of 447 000 and 172 000 points; those of
two DAVIS frames have 335 000 to 380 000 and 173 000 to 177 000.
"""

from __future__ import annotations

import importlib
from types import ModuleType

import numpy as np
import torch
from torch import Tensor

from benchmarks.timing import best_seconds, print_ratios
from model.dense_crf.crf import CRF_PRESETS, CrfConfig, DenseCrf

SIZE = (480, 854)
DOCUMENTED_SECONDS = 1.87
"""Time of pydensecrf with GWM's setting on a DAVIS frame, on an idle machine with 2 vCPU of an AMD EPYC."""


def made_frame() -> tuple[Tensor, Tensor]:
    """Return an image with an ellipse, and noisy probabilities of two labels that roughly show it."""
    random = np.random.default_rng(0)
    height, width = SIZE
    rows, columns = np.mgrid[:height, :width]
    ellipse = ((rows - 260) / 120) ** 2 + ((columns - 400) / 170) ** 2 < 1
    shading = 90 + 60 * np.sin(columns / 190) * np.cos(rows / 140)
    texture = 22 * np.sin(rows / 5 + 2 * np.sin(columns / 11)) * (rows > 200)
    colours = np.stack([shading + texture + 50 * ellipse, shading + 0.7 * texture, 1.1 * shading - 30 * ellipse])
    image = (colours + random.normal(0, 7, (3, height, width))).clip(0, 255).astype(np.uint8)
    coarse = torch.from_numpy(0.25 + 0.5 * ellipse[::8, ::8] + random.normal(0, 0.1, (60, 107)))[None, None]
    foreground = torch.nn.functional.interpolate(coarse, SIZE, mode="bilinear")[0, 0].clamp(0.05, 0.95).float()
    return torch.from_numpy(image), torch.stack([foreground, 1 - foreground])


def by_pydensecrf(module: ModuleType, config: CrfConfig, image: Tensor, probabilities: Tensor) -> Tensor:
    """Run the peer with the same settings; returns probabilities [2, H, W]."""
    crf = module.DenseCRF2D(SIZE[1], SIZE[0], 2)
    crf.setUnaryEnergy(np.ascontiguousarray(-probabilities.log().flatten(1).numpy()))
    if config.smoothness_weight:
        crf.addPairwiseGaussian(sxy=config.smoothness_px, compat=config.smoothness_weight)
    crf.addPairwiseBilateral(
        sxy=config.position_px,
        srgb=config.colour,
        rgbim=np.ascontiguousarray(image.permute(1, 2, 0).numpy()),
        compat=config.bilateral_weight,
    )
    return torch.from_numpy(np.array(crf.inference(config.num_iterations))).reshape(probabilities.shape)


def main() -> None:
    """Print the times of both settings; where the peer runs, the labels are first checked to agree."""
    torch.set_num_threads(1)
    image, probabilities = made_frame()
    try:
        peer = importlib.import_module("pydensecrf.densecrf")
    except ImportError:
        peer = None
    for name, config in CRF_PRESETS.items():
        crf = DenseCrf(config)
        candidates = {"ours, compiled": lambda crf=crf: crf.refine(image, probabilities)}
        if peer is not None:
            theirs = by_pydensecrf(peer, config, image, probabilities)
            agreement = (theirs.argmax(0) == crf.refine(image, probabilities).argmax(0)).float().mean()
            assert agreement > 0.999, f"{name}: {agreement:.4f} of the labels agree, expected more than 0.999"
            candidates["pydensecrf (peer)"] = lambda config=config: by_pydensecrf(peer, config, image, probabilities)
        seconds = best_seconds(candidates, rounds=3)
        documented = "pydensecrf, documented for setting gwm"
        if peer is None:
            seconds[documented] = DOCUMENTED_SECONDS
        print_ratios(
            f"dense CRF, setting {name}, {SIZE[0]}x{SIZE[1]}, 2 labels, 1 thread",
            seconds,
            peer=documented if peer is None else "pydensecrf (peer)",
        )


if __name__ == "__main__":
    main()
