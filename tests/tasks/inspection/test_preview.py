"""The page of a dataset: one file that loads nothing, and says which clips can not be shown."""

from __future__ import annotations

import base64
import io
import re
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from tasks.dataset.catalog import open_dataset
from tasks.inspection.preview import NUM_FRAMES, TILE_HEIGHT, spread, spread_frames, write_preview
from tasks.storage.location import location
from tests.tasks.evaluation.test_report import Links
from tests.tasks.support.small_footage import HEIGHT, WIDTH, ingest_here, write_clip


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Two clips of 9 and 3 frames; the first has a mask on its frame 0."""
    root = tmp_path_factory.mktemp("footage")
    write_clip(root / "JPEGImages/fox <b>", 9, 1)
    write_clip(root / "JPEGImages/hare", 3, 2)
    masks = root / "Annotations/fox <b>"
    masks.mkdir(parents=True)
    cv2.imwrite(str(masks / "00000.png"), np.eye(HEIGHT, WIDTH, dtype=np.uint8) * 255)
    return ingest_here(root, str(root / "dataset"))


def pictures_of(html: str) -> list[np.ndarray]:
    found = re.findall(r'class="sheet" src="data:image/jpeg;base64,([^"]+)"', html)
    return [np.asarray(Image.open(io.BytesIO(base64.b64decode(data)))).astype(int) for data in found]


def test_the_page_shows_frames_flow_and_masks_as_they_are_stored(dataset: str, tmp_path: Path) -> None:
    told: list[tuple[int, int, str]] = []
    page = write_preview(
        open_dataset(dataset), location(tmp_path), max_clips=9, on_progress=lambda *now: told.append(now)
    )
    assert told == [(1, 2, "fox_b"), (2, 2, "hare")]
    assert [path.name for path in tmp_path.iterdir()] == ["index.html"]
    html = page.read_bytes().decode()
    assert all(address.startswith("data:image/jpeg;base64,") for address in Links(html).fetched)
    assert "<script" not in html
    assert "<b>" not in html.replace("<body>", "")
    assert "full colour 2.0 px" in html

    fox, hare = pictures_of(html)
    assert len(fox) > 3 * TILE_HEIGHT > len(hare) > 2 * TILE_HEIGHT  # the second clip has no masks
    width = TILE_HEIGHT * WIDTH // HEIGHT
    step = (len(fox) - TILE_HEIGHT) // 2
    frames, flow, masks = (fox[top : top + TILE_HEIGHT] for top in (0, step, 2 * step))
    middle = flow[30:-30, 30 : width - 30].reshape(-1, 3).mean(0)
    assert middle[0] > 200 > 90 > middle[1]  # the texture moves right, which is red
    assert np.abs(frames[:, :width] - masks[:, :width]).max() > 60  # the mask is drawn over the frame
    assert masks[:, -width:].mean() < 0.5 * frames[:, -width:].mean()  # a frame without a mask is dark


def test_an_unreadable_clip_is_named(dataset: str, tmp_path: Path) -> None:
    snapshot = open_dataset(dataset)
    (first, second) = snapshot.videos
    lost = replace(first, shards=tuple(replace(shard, path="lost.parquet") for shard in first.shards))
    page = write_preview(replace(snapshot, videos=(lost, second)), location(tmp_path / "page.html"), max_clips=2)
    assert page.local_path == tmp_path / "page.html"
    html = page.read_bytes().decode()
    assert "lost.parquet can not be read" in html
    assert len(pictures_of(html)) == 1


def test_clips_and_frames_are_evenly_spread(dataset: str) -> None:
    (clip, *_) = open_dataset(dataset).clips
    clips = [replace(clip, clip=str(number)) for number in range(10)]
    assert [each.clip for each in spread(clips, 4)] == ["0", "2", "5", "7"]
    assert spread(clips, 99) == clips
    assert spread([], 5) == []
    assert spread_frames(101, 1) == [0, 20, 40, 59, 79, 99]
    assert spread_frames(101, -1, 3) == [1, 51, 100]
    assert spread_frames(20, 1, stride=8) == [0, 8, 16]
    assert len(spread_frames(1000, 2)) == NUM_FRAMES
    assert spread_frames(3, 5) == [0, 1, 2]
    assert spread_frames(1, 1) == [0]
