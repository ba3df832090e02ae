"""Selection of the torch device, with a fallback to the CPU when the GPU is unusable."""

from __future__ import annotations

import logging
import socket
import warnings
from functools import cache

from tasks.base.errors import ConfigError
from tasks.base.settings import Settings

_logger = logging.getLogger(__name__)
_NO_GPU = "torch sees no GPU here"


def select_device(settings: Settings) -> str:
    """Return ``cuda`` if this process has a working GPU and the settings allow it, else ``cpu``.

    With ``GWM_DEVICE=cpu`` CUDA is not queried at all. On a cluster, ``GWM_DEVICE=cuda`` applies to the workers: a
    driver without a GPU does its own steps, such as judging a model, on the CPU.

    Raises:
        ConfigError: ``GWM_DEVICE=cuda`` is set, but there is no GPU that torch can use.
    """
    if settings.device == "cuda" and (fault := gpu_problem()) and not (settings.ray_address and fault == _NO_GPU):
        raise ConfigError(f"GWM_DEVICE=cuda, but {fault}; use auto or cpu")
    return "cpu" if settings.device == "cpu" else usable_device("cuda")


def usable_device(device: str) -> str:
    """Return ``device``, or ``cpu`` if it is a GPU that torch cannot use; the reason is logged once."""
    if device == "cpu" or not (fault := gpu_problem()):
        return device
    if fault != _NO_GPU:
        _warn_once(fault)
    return "cpu"


@cache
def _warn_once(fault: str) -> None:
    _logger.warning("%s; networks run on the CPU", fault)


def gpu_problem_of_worker() -> str | None:
    """Like ``gpu_problem``, for a node on which Ray counts a GPU. The reason names the node, for the driver's log."""
    problem = gpu_problem()
    if problem == _NO_GPU:
        problem = "torch sees none (check the driver, and LD_LIBRARY_PATH in a container)"
    return problem and f"Ray counts a GPU on {socket.gethostname()}, but {problem}"


def gpu_problem() -> str | None:
    """Return the reason why torch cannot compute on a GPU here, or None if it can.

    Ray, ``nvidia-smi`` and ``torch.cuda.device_count`` also count GPUs whose driver or architecture does not match the
    installed torch. Only running a kernel shows that a GPU works.
    """
    import torch  # slow import

    with warnings.catch_warnings(action="ignore"):  # torch would print the same reason as a long warning
        if not torch.cuda.is_available() and not torch.cuda.device_count():
            return _NO_GPU
        try:
            torch.ones(2, device="cuda").sum().item()
        except (RuntimeError, AssertionError, torch.cuda.DeferredCudaCallError) as error:
            reason = (str(error).splitlines() or [type(error).__name__])[0].partition(". ")[0]
            return f"torch {torch.__version__} cannot use the GPU ({reason})"
    return None
