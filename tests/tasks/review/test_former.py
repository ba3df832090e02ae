"""Masks that earlier releases wrote can be reviewed, too."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

import gwm
from tasks.base.errors import GwmError
from tasks.review.session.session import ReviewSession
from tests.releases import NAMES, unpack


@pytest.mark.slow
@pytest.mark.parametrize("release", NAMES)
def test_results_of_every_release_open(release: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(unpack(release, tmp_path))
    masks = np.asarray(gwm.Clip(source="", folder=tmp_path / "masks/a").masks)
    with ReviewSession(tmp_path / "masks") as session:
        shown = session.clip(session.names.index("a"))
        assert len(shown.times) == len(masks)
        assert all(np.array_equal(shown.clip.ids(at) > 0, mask) for at, mask in enumerate(masks))
        assert shown.correct({"do": "delete", "object": 1})
        assert not shown.clip.ids(0).any()
        with pytest.raises(GwmError, match="davis/JPEGImages/480p/a"):  # which is not in the sample
            shown.clip.save()
