"""The key under which b47bc6c stored a result. It hashed the ``repr`` of classes that have changed since.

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

_DECODE = "DecodeOptions(fps={fps!r}, max_side={max_side!r})"
_ADAPTATION = "AdaptationOptions(num_steps={!r}, learning_rate={!r}, max_pairs={!r}, max_side={!r})"


def former_key(origin: MaskProvenance, asked: Mapping[str, Any]) -> str | None:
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
