"""Detects hardware support for bfloat16."""

from __future__ import annotations

from functools import cache

import torch


@cache
def computes_bfloat16(device: torch.device) -> bool:
    """Return whether ``device`` has instructions for bfloat16.

    Without them torch emulates it, and a convolution takes two to three times as long as in float32.
    """
    if device.type == "cuda":
        return torch.cuda.is_bf16_supported(including_emulation=False)
    if device.type == "cpu":
        found = torch.cpu.get_capabilities()
        return bool(found.get("avx512_bf16") or found.get("amx_bf16"))
    return False
