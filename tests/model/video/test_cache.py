"""A measurement is reused exactly when its inputs are the same, and a damaged cache only costs time."""

from __future__ import annotations

import io
import os
from copy import deepcopy
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from model.video.cache import MeasurementCache, _checksum, cached, fingerprint
from model.video.cues.fusion import Fusion


def test_any_change_of_an_input_changes_the_key():
    network = torch.nn.Linear(2, 2)
    trained = deepcopy(network)
    trained.bias.data += 1e-6
    zeros = np.zeros((2, 3), np.uint8)
    inputs = [network, trained, Fusion(), Fusion(threshold=0.41), zeros, zeros.T, zeros + 1, zeros.view(np.int8)]
    inputs += [None, "None", (1, 2), (12,), ((1,), 2), ((1, 2),)]
    assert len(set(map(fingerprint, inputs))) == len(inputs)
    assert fingerprint(inputs) == fingerprint(deepcopy(inputs))


def test_an_input_that_can_not_be_hashed_is_refused():
    with pytest.raises(TypeError, match="got a object"):
        fingerprint((1, object()))


def stored_ones() -> bytes:
    cache = MeasurementCache()
    cached(cache, ("ones",), lambda: torch.ones(1000))
    return cache.to_bytes()


def test_a_stored_value_is_not_computed_again():
    cache = MeasurementCache(stored_ones())
    assert cached(cache, ("ones",), Mock(side_effect=AssertionError)).sum() == 1000
    assert cached(cache, ("other",), lambda: 2) == 2
    assert cache.reused_fraction == 0.5


@pytest.mark.parametrize("damage", [lambda it: it[:-9], lambda it: it.replace(b"\x80?", b"\x80@", 1), lambda it: b"x"])
def test_damaged_content_is_ignored(damage):
    assert cached(MeasurementCache(damage(stored_ones())), ("ones",), lambda: 2) == 2


def test_stored_content_runs_no_code(tmp_path):
    class MakesFolder:
        def __reduce__(self):
            return os.mkdir, (str(tmp_path / "made"),)

    torch.save({fingerprint(("ones",)): MakesFolder()}, stream := io.BytesIO())
    assert cached(MeasurementCache(_checksum(stream.getvalue()) + stream.getvalue()), ("ones",), lambda: 2) == 2
    assert not (tmp_path / "made").exists()
