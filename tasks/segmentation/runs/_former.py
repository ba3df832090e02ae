"""The keys under which earlier releases stored a result. They tell whether it was made with the same options.

b47bc6c hashed the ``repr`` of classes that have changed since.
``_former_presets.json`` holds that ``repr`` for every preset, as indices into a list of shared parts.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from tasks.credentials import reveal_all
from tasks.segmentation.provenance import MaskProvenance
from tasks.segmentation.results import cache_key

_DECODE = "DecodeOptions(fps={fps!r}, max_side={max_side!r})"
_ADAPTATION = "AdaptationOptions(num_steps={!r}, learning_rate={!r}, max_pairs={!r}, max_side={!r})"


def former_keys(stored: MaskProvenance, asked: Mapping[str, Any]) -> tuple[str, str | None]:
    """Return the keys that 4a3253b and b47bc6c gave a result with this provenance, if it had the options ``asked``."""
    uncorrected = {"format": 3 if stored.supervised_model else 1, "corrected": None}
    origin = stored.model_copy(update={"project_version": "0.2.0", "adapted_steps": None, **uncorrected})
    record = origin.model_dump(mode="json", exclude_defaults=True)
    return cache_key(json.dumps([record, asked], sort_keys=True, default=repr)), _repr_key(origin, asked)


def _repr_key(origin: MaskProvenance, asked: Mapping[str, Any]) -> str | None:
    """Return the former key of the options ``asked``; None for a preset that b47bc6c did not ship."""
    preset = _presets().get(asked["preset"] + (" crf" if asked["crf"] else ""))
    if preset is None or asked["changed_preset"] or "max_pixels" in asked:
        return None
    config = preset.format(name=asked["preset"], **asked)
    adaptation = asked["adaptation"] and _ADAPTATION.format(*asked["adaptation"])
    text = f"({origin!r}, {config}, {_DECODE.format(**asked)}, {asked['estimator']!r}, {adaptation})"
    return hashlib.sha256(reveal_all(text).encode()).hexdigest()


@cache
def _presets() -> dict[str, str]:
    stored = json.loads(Path(__file__).with_name("_former_presets.json").read_bytes())
    return {name: "".join(stored["parts"][index] for index in parts) for name, parts in stored["presets"].items()}
