"""RAFT optical flow on torchvision's architecture, with torchvision's or the authors' weights.

Both encoders run once per frame instead of once per pair; ``raft_network.py`` lists what else is cached. In float32
the flow equals torchvision's within 1e-4 px. ``bf16=True`` gives slightly different flow, so it has its own name.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path

import torch
import torch.nn.functional as F
from jaxtyping import Float, Real
from torch import Tensor
from torchvision.models.optical_flow import raft_large, raft_small

from model.errors import InputError
from model.optical_flow.raft_network import FACTOR, RaftNetwork, SourceContext, volume_bytes
from model.weights import fit_state_dict, load_state_dict, sha256_of

VARIANTS = {"raft-large": raft_large, "raft-small": raft_small}

DEFAULT_UPDATES = 12  # torchvision's and the authors' default in training; GWM and MG computed their flows with 20
# Four pyramid levels halve the features three times and must keep two values to interpolate between:
# 8 * 2 * 2^3 = 128 px after padding to a multiple of 8.
MIN_SIDE_PX = 121

GPU_BATCH_BYTES = 2 << 30
"""Memory for the correlation volumes of one GPU batch: nine pairs at 480x854, one at 1080p. Not tuned on any GPU."""

# The authors' names, as regular expressions, to torchvision's. The names describe one architecture: both
# repositories apply the layers in the same order, with the same channel order wherever tensors are joined.
_PRINCETON_TO_TORCHVISION = [
    (r"^fnet\.", "feature_encoder."),
    (r"^cnet\.", "context_encoder."),
    (r"^(\w+_encoder)\.conv1\.", r"\1.convnormrelu.0."),
    (r"^(\w+_encoder)\.norm1\.", r"\1.convnormrelu.1."),
    (r"^(\w+_encoder)\.conv2\.", r"\1.conv."),
    (r"\.(layer\d\.\d)\.conv(\d)\.", r".\1.convnormrelu\2.0."),
    (r"\.(layer\d\.\d)\.norm(\d)\.", r".\1.convnormrelu\2.1."),
    (r"^update_block\.encoder\.conv([cf])(\d)\.", r"update_block.motion_encoder.conv\1\2.0."),
    (r"\.motion_encoder\.convc(\d)", r".motion_encoder.convcorr\1"),
    (r"\.motion_encoder\.convf(\d)", r".motion_encoder.convflow\1"),
    (r"^update_block\.encoder\.conv\.", "update_block.motion_encoder.conv.0."),
    (r"^update_block\.gru\.conv([zrq])(\d)\.", r"update_block.recurrent_block.convgru\2.conv\1."),
    (r"^update_block\.gru\.conv([zrq])\.", r"update_block.recurrent_block.convgru1.conv\1."),
    (r"^update_block\.mask\.0\.", "mask_predictor.convrelu.0."),
    (r"^update_block\.mask\.2\.", "mask_predictor.conv."),
]

_NORM_OF_BLOCK = re.compile(r"^(.*layer\d\.\d)\.norm(\d)\.")


@dataclass(kw_only=True, eq=False)
class EncodedFrame:
    """The cached encodings of one frame.

    Attributes:
        features: Feature pyramid for the correlation.
        image: The padded frame in -1..1, kept until ``context`` has been computed from it.
        padding: (left, right, top, bottom) in pixels, added before encoding.
        context: Output of the context encoder, computed for the first pair that starts at this frame.
    """

    features: tuple[Float[Tensor, "1 c _ _"], ...]
    image: Float[Tensor, "1 3 Hp Wp"] | None
    padding: tuple[int, int, int, int]
    context: SourceContext | None = None


class RaftEstimator:
    """Optical flow by recurrent all-pairs field transforms (Teed and Deng, ECCV 2020).

    Concurrent calls of ``flow`` are serialised, because the correlation pyramid reuses one buffer. Threads that are to
    run in parallel need an estimator each.
    """

    def __init__(
        self,
        variant: str,
        state: Mapping[str, Tensor],
        *,
        source: str = "state dict",
        weights_sha256: str | None = None,
        num_updates: int = DEFAULT_UPDATES,
        bf16: bool = False,
        batch_bytes: int | None = None,
        device: str | torch.device = "cpu",
    ) -> None:
        """Build the network from a state dict.

        Args:
            variant: ``raft-large`` or ``raft-small``.
            state: Weights, with torchvision's or the authors' parameter names.
            source: Origin of the weights, for error messages.
            weights_sha256: Hash of the weights file, recorded in dataset recipes.
            num_updates: Iterations of the recurrent update operator.
            bf16: Use bfloat16 for weights and activations; correlation and coordinates stay in float32.
            batch_bytes: Memory for the correlation volumes of a batch. The default is ``GPU_BATCH_BYTES`` on a GPU,
                and one pair at a time on a CPU, where batches are slower.
            device: Where the network runs.

        Raises:
            InputError: The variant is unknown.
            WeightsError: The weights belong to another network.
        """
        if variant not in VARIANTS:
            raise InputError(f"RaftEstimator(variant={variant!r}): expected one of {', '.join(VARIANTS)}")
        if num_updates < 1:
            raise InputError(f"RaftEstimator(num_updates={num_updates}): expected at least 1; the usual are 12 and 20")
        if is_princeton_checkpoint(state):
            state = convert_princeton_checkpoint(state)
        updates = "" if num_updates == DEFAULT_UPDATES else f"-{num_updates}"
        self.name = f"{variant}{updates}{'-bf16' if bf16 else ''}"
        self.weights_sha256 = weights_sha256
        self.num_updates = num_updates
        self.device = torch.device(device)
        trained = VARIANTS[variant](weights=None)
        fit_state_dict(trained, state, source)
        self._network = RaftNetwork(trained, torch.bfloat16 if bf16 else torch.float32).to(self.device)
        on_cpu = self.device.type == "cpu"
        self._batch_bytes = batch_bytes if batch_bytes is not None else (0 if on_cpu else GPU_BATCH_BYTES)
        self._lock = threading.Lock()

    @classmethod
    def from_file(
        cls,
        variant: str,
        path: Path,
        *,
        num_updates: int = DEFAULT_UPDATES,
        bf16: bool = False,
        device: str | torch.device = "cpu",
    ) -> RaftEstimator:
        """Load weights from a ``.pth`` or ``.safetensors`` file."""
        return cls(
            variant,
            load_state_dict(path),
            source=str(path),
            weights_sha256=sha256_of(path),
            num_updates=num_updates,
            bf16=bf16,
            device=device,
        )

    @torch.no_grad()
    def encode(self, frame: Real[Tensor, "3 H W"]) -> EncodedFrame:
        """Extract features of an RGB frame in 0..255; raise InputError for a side under 121 px."""
        _check_size(frame.shape[-2], frame.shape[-1])
        padding = padding_to_multiple(frame.shape[-2], frame.shape[-1], FACTOR)
        pixels = self._uploaded(frame[None])
        image = 2 * (pixels.float() / 255) - 1  # the authors' order of operations, for identical rounding
        image = F.pad(image, padding, mode="replicate")
        with self._full_float32():
            return EncodedFrame(features=self._network.features(image), image=image, padding=padding)

    @torch.no_grad()
    def flow(self, pairs: Sequence[tuple[object, object]]) -> Float[Tensor, "n 2 H W"]:
        """Return displacements in pixels from the first to the second encoded frame of each pair, on the CPU."""
        checked = [_checked_pair(first, second) for first, second in pairs]
        size = max(1, self._batch_bytes // volume_bytes(checked[0][0].features))
        batches = [checked[start : start + size] for start in range(0, len(checked), size)]
        with self._lock, self._full_float32():
            return torch.cat([self._downloaded(self._flow_of_batch(batch)) for batch in batches])

    def _flow_of_batch(self, pairs: Sequence[tuple[EncodedFrame, EncodedFrame]]) -> Float[Tensor, "n 2 H W"]:
        first, second = ([frame.features for frame in frames] for frames in zip(*pairs, strict=True))
        contexts = [self._context_of(frame) for frame, _ in pairs]
        return crop_padding(self._network(first, second, contexts, self.num_updates), pairs[0][0].padding)

    def _context_of(self, frame: EncodedFrame) -> SourceContext:
        if frame.context is None:
            assert frame.image is not None
            frame.context = self._network.context(frame.image)
            frame.image = None
        return frame.context

    def _uploaded(self, frame: Real[Tensor, "1 3 H W"]) -> Real[Tensor, "1 3 H W"]:
        """Move a frame to the device; the copy to a GPU is asynchronous, from pinned memory."""
        return frame.pin_memory().to(self.device, non_blocking=True) if self._on_gpu else frame.to(self.device)

    def _downloaded(self, flow: Float[Tensor, "n 2 H W"]) -> Float[Tensor, "n 2 H W"]:
        """Move optical flow to the CPU; from a GPU into pinned memory, which avoids a staging copy."""
        if not self._on_gpu:
            return flow.cpu()
        received = torch.empty(flow.shape, pin_memory=True)
        received.copy_(flow, non_blocking=True)
        torch.cuda.current_stream(self.device).synchronize()
        return received

    @property
    def _on_gpu(self) -> bool:
        return self.device.type == "cuda"

    def _full_float32(self) -> AbstractContextManager[None]:
        """Disable TF32, which by default rounds the inputs of GPU convolutions to a 10-bit mantissa."""
        return torch.backends.cudnn.flags(enabled=True, allow_tf32=False) if self._on_gpu else nullcontext()


def _checked_pair(first: object, second: object) -> tuple[EncodedFrame, EncodedFrame]:
    if not isinstance(first, EncodedFrame) or not isinstance(second, EncodedFrame):
        raise InputError(f"got a pair of {type(first).__name__}, {type(second).__name__}: expected results of encode()")
    shapes = [tuple(frame.features[0].shape) for frame in (first, second)]
    if shapes[0] != shapes[1] or first.padding != second.padding:
        raise InputError(
            f"got a pair with features of {shapes[0]} and {shapes[1]}, padded by {first.padding} and "
            f"{second.padding} px: expected frames of one size"
        )
    return first, second


def _check_size(height: int, width: int) -> None:
    if min(height, width) < MIN_SIDE_PX:
        raise InputError(
            f"frame of {height}x{width} (rows x columns) is too small for RAFT: features are 8 times "
            f"smaller and halved three more times, so each side needs at least {MIN_SIDE_PX} px; enlarge "
            "the footage or use the estimator 'dis'"
        )


def padding_to_multiple(height: int, width: int, multiple: int) -> tuple[int, int, int, int]:
    """Return centred padding (left, right, top, bottom) to the next multiple; an odd pixel goes right or below."""
    rows, columns = -height % multiple, -width % multiple
    return columns // 2, columns - columns // 2, rows // 2, rows - rows // 2


def crop_padding(padded: Float[Tensor, "n c Hp Wp"], padding: tuple[int, int, int, int]) -> Float[Tensor, "n c H W"]:
    """Remove ``padding`` (left, right, top, bottom)."""
    left, right, top, bottom = padding
    return padded[..., top : padded.shape[-2] - bottom, left : padded.shape[-1] - right]


def is_princeton_checkpoint(state: Mapping[str, Tensor]) -> bool:
    """Return whether a state dict has the names of princeton-vl/RAFT: ``fnet...``, often after ``module.``."""
    return any(name.removeprefix("module.").startswith("fnet.") for name in state)


def convert_princeton_checkpoint(state: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Rename a checkpoint of princeton-vl/RAFT, large or small, to torchvision's state dict."""
    plain = {name.removeprefix("module."): tensor for name, tensor in state.items()}
    return {_torchvision_name(name): tensor for name, tensor in plain.items() if not _is_alias(name, plain)}


def _is_alias(name: str, state: Mapping[str, Tensor]) -> bool:
    """Return whether a norm layer duplicates ``downsample.1``: its number is past its block's last convolution."""
    match = _NORM_OF_BLOCK.match(name)
    return match is not None and f"{match[1]}.conv{match[2]}.weight" not in state


def _torchvision_name(name: str) -> str:
    for pattern, replacement in _PRINCETON_TO_TORCHVISION:
        name = re.sub(pattern, replacement, name)
    return name
