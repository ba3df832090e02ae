"""Reads and writes weight files. Reading never executes code from a file."""

from __future__ import annotations

import hashlib
import pickle
from collections import OrderedDict
from collections.abc import Callable, Mapping
from pathlib import Path

import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import load_file, save
from torch import Tensor, nn

from model.errors import WeightsError

_MAX_KEYS_NAMED = 5
"""Mismatching keys listed in an error; the first few tell which network the file is for."""

_WRAPPERS = ("state_dict", "model", "teacher")
"""Keys under which training scripts nest the state dict. DINO's authors evaluate the teacher."""

_READ_ERRORS = (
    *(SafetensorError, pickle.UnpicklingError, RuntimeError, EOFError, ValueError, OSError),
    # The restricted unpickler lets these out when it is given bytes that are no pickle at all.
    *(LookupError, AssertionError, TypeError, AttributeError),
)


class _Placeholder:
    """Replaces a non-tensor object during unpickling and discards its state."""

    def __init__(self, *_: object) -> None: ...

    def __setstate__(self, _: object) -> None: ...


_SAFE_GLOBALS: list[Callable[..., object] | tuple[Callable[..., object], str]] = [
    # GWM's checkpoints hold NumPy's RNG state and scores; NumPy itself is never called to rebuild them.
    *(
        (_Placeholder, f"numpy.{core}.multiarray.{name}")
        for core in ("core", "_core")
        for name in ("_reconstruct", "scalar")
    ),
    *((_Placeholder, name) for name in ("numpy.ndarray", "numpy.dtype")),
    (_Placeholder, "argparse.Namespace"),  # DINO's full checkpoints
    (OrderedDict, "yacs.config.CfgNode"),  # Swin's and MoBY's; a dict, so a dict must take its place
]
"""Non-tensor objects in published checkpoints, as pairs of the replacement class and the pickled name."""


def sha256_of(path: Path) -> str:
    """Return the SHA-256 of a file as 64 hex digits. Raises WeightsError if the file can not be read."""
    try:
        with path.open("rb") as file:
            return hashlib.file_digest(file, "sha256").hexdigest()
    except OSError as error:
        raise WeightsError(f"{path} can not be read ({error}): expected a file that you may read") from error


def load_state_dict(path: Path) -> dict[str, Tensor]:
    """Read named tensors from a ``.safetensors`` file or one written by ``torch.save``, onto the CPU.

    Nothing in the file is executed. A dict that holds the tensors under ``state_dict``, ``model`` or ``teacher``, as
    training scripts write it, is unwrapped. Raises WeightsError when the file is missing, can not be read, or holds
    anything but named tensors.
    """
    try:
        if not path.is_file():
            raise WeightsError(f"no weights file at {path}: expected a .safetensors or .pth file there")
        content = load_file(path) if path.suffix == ".safetensors" else _torch_load(path)
    except _READ_ERRORS as error:
        raise WeightsError(f"{path} can not be read as weights: {error}") from error
    return _named_tensors(content, path)


def save_state_dict(state: Mapping[str, Tensor], path: Path, *, source: str = "") -> str:
    """Write named tensors as safetensors and return the SHA-256 of the file.

    ``source`` records their origin (see ``saved_source``). Tensors that share memory are stored once per name.
    """
    tensors = {name: tensor.detach().cpu().contiguous().clone() for name, tensor in state.items()}
    # save_file makes a file that other users of a shared folder can not read.
    path.write_bytes(save(tensors, metadata={"source": source} if source else None))
    return sha256_of(path)


def saved_source(path: Path) -> str:
    """Return the ``source`` that a safetensors file was saved with."""
    with safe_open(path, framework="pt") as file:
        return (file.metadata() or {}).get("source", "unknown")


def fit_state_dict(network: nn.Module, state: Mapping[str, Tensor], source: str) -> None:
    """Load a state dict into a network; raise WeightsError naming the first keys that do not fit.

    The entries that a module lists as ``optional_state`` keep their values if the state lacks them.

    source: where the state came from, for the message.
    """
    expected = network.state_dict()
    modules = network.named_modules()
    optional = {f"{path}.{name}" for path, module in modules for name in getattr(module, "optional_state", ())}
    state = {name: value for name, value in expected.items() if name in optional} | dict(state)
    if faults := misfits(state, expected):
        raise WeightsError(
            f"{source} does not fit {type(network).__name__}: {faults}. "
            "Give the weights of this architecture, or choose the architecture of these weights"
        )
    network.load_state_dict(state)


def misfits(state: Mapping[str, Tensor], expected: Mapping[str, Tensor]) -> str:
    """Name the first keys that are missing, unexpected or of another shape; empty if the state fits."""
    faults = [f"{name} is missing" for name in expected if name not in state]
    faults += [f"{name} is not part of the network" for name in state if name not in expected]
    faults += [
        f"{name} is {tuple(state[name].shape)}, expected {tuple(tensor.shape)}"
        for name, tensor in expected.items()
        if name in state and state[name].shape != tensor.shape
    ]
    if len(faults) > _MAX_KEYS_NAMED:
        faults[_MAX_KEYS_NAMED:] = [f"and {len(faults) - _MAX_KEYS_NAMED} more"]
    return "; ".join(faults)


def _torch_load(path: Path) -> object:
    with torch.serialization.safe_globals(_SAFE_GLOBALS):
        return torch.load(path, map_location="cpu", weights_only=True)


def _named_tensors(content: object, path: Path) -> dict[str, Tensor]:
    for wrapper in _WRAPPERS:
        if isinstance(content, dict) and isinstance(content.get(wrapper), dict):
            content = content[wrapper]
    if not isinstance(content, dict) or not content:
        raise WeightsError(f"{path} holds a {type(content).__name__}: expected a dict of named tensors")
    for name, value in content.items():
        if not isinstance(name, str) or not isinstance(value, Tensor):
            raise WeightsError(f"{path} holds {type(value).__name__} under {name!r}: expected only named tensors")
    return dict(content)
