"""Optical flow estimators and frame gaps by name."""

from __future__ import annotations

from typing import Any

from model.errors import InputError, WeightsError
from model.optical_flow.dis import DisEstimator
from model.optical_flow.estimator import GAP_PRESETS, OpticalFlowEstimator
from tasks.base.options import EstimatorName
from tasks.weights.catalogue import NAMED_WEIGHTS, names_for
from tasks.weights.fetch import fetch_weights

DEFAULT_WEIGHTS = {"raft-large": "raft-large-c-t-v1", "raft-small": "raft-small-c-t-v1"}
"""torchvision's ports of the authors' checkpoints, trained on FlyingChairs and FlyingThings. GWM computed its optical
flow with the original of the first one, ``raft-things``."""

ESTIMATORS: dict[EstimatorName, tuple[str, dict[str, Any]]] = {
    "dis": ("dis", {"preset": "medium"}),
    "dis-light": ("dis", {"preset": "light"}),
    "dis-fast": ("dis", {"preset": "fast"}),
    "dis-ultrafast": ("dis", {"preset": "ultrafast"}),
    "raft-large": ("raft-large", {}),
    "raft-small": ("raft-small", {}),
    # 20 updates, as in the released script of Motion Grouping, which GWM's optical flow comes from
    "raft-large-20": ("raft-large", {"num_updates": 20}),
    "raft-small-20": ("raft-small", {"num_updates": 20}),
    # About twice as fast on CPUs with AMX or AVX512-BF16. The flow differs, so these have names of their own.
    "raft-large-bf16": ("raft-large", {"bf16": True}),
    "raft-small-bf16": ("raft-small", {"bf16": True}),
    "raft-large-20-bf16": ("raft-large", {"num_updates": 20, "bf16": True}),
    "pwc": ("pwc", {}),
    # Input height and width: the first size is for the KITTI weights, the second for Sintel's (ARFlow's README).
    "arflow": ("arflow", {"size": (384, 640)}),
    "arflow-448x1024": ("arflow", {"size": (448, 1024)}),
}
"""Estimator name -> network and options. Ingest recipes, the command line and ``estimator.name`` use the same names."""


def uses_device(name: str) -> bool:
    """Return whether an estimator runs on the device it is given; DIS always runs on the CPU."""
    return name not in {known for known, (network, _) in ESTIMATORS.items() if network == "dis"}


def build_estimator(
    name: str, weights: str | None = None, sha256: str | None = None, device: str = "cpu"
) -> OpticalFlowEstimator:
    """Build an estimator by name, downloading its weights if they are not cached.

    Args:
        weights: a reference for ``fetch_weights``, or a torchvision name such as C_T_V1; None uses ``DEFAULT_WEIGHTS``.
        sha256: of the weights; required with a URI.

    Raises:
        InputError: for an unknown name.
        WeightsError: if the weights are missing, altered or do not fit the network.
    """
    if name not in ESTIMATORS:
        raise InputError(f"no optical flow estimator {name!r}: expected one of {', '.join(ESTIMATORS)}")
    network, options = ESTIMATORS[name]
    if network == "dis":
        if weights is not None or sha256 is not None:
            raise InputError(f"DIS optical flow takes no weights, got {weights or sha256}: leave them out")
        return DisEstimator(**options)
    reference = weights or DEFAULT_WEIGHTS.get(network)
    if reference is None:
        raise WeightsError(
            f"optical flow {network!r} needs weights and has no default: give a "
            f"file, a URI with its SHA-256, or one of {', '.join(names_for((network,)))}"
        )
    torchvision_name = f"{network}-{reference.lower().replace('_', '-')}"
    reference = torchvision_name if torchvision_name in NAMED_WEIGHTS else reference
    path = fetch_weights(reference, sha256, networks=(network,)).path
    if network in DEFAULT_WEIGHTS:
        from model.optical_flow.raft import RaftEstimator  # torchvision takes seconds to import; DIS does without

        return RaftEstimator.from_file(network, path, device=device, **options)
    from model.optical_flow.pwc import ArflowEstimator, PwcNetEstimator

    estimator = PwcNetEstimator if network == "pwc" else ArflowEstimator
    return estimator.from_file(path, device=device, **options)


def parse_gaps(text: str) -> tuple[int, ...]:
    """Return the gaps that ``davis``, ``fbms`` or ``1,-1,2,-2`` stand for; raises InputError for anything else."""
    if text in GAP_PRESETS:
        return tuple(GAP_PRESETS[text])
    try:
        gaps = tuple(int(part) for part in text.split(","))
    except ValueError:
        gaps = ()
    if not gaps or 0 in gaps or len(set(gaps)) != len(gaps):
        presets = ", ".join(GAP_PRESETS)
        raise InputError(f"gaps {text!r}: expected {presets}, or distinct numbers other than 0 such as 1,-1,2,-2")
    return gaps
