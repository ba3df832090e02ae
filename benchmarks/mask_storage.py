"""Mask storage: the dataset's run-length encoding against PNG, on results of ``gwm segment``::

    python -m benchmarks mask_storage --results ./segmented

Both are read sequentially, from memory or the page cache.
"""

from __future__ import annotations

import argparse
import io
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from benchmarks.timing import best_seconds, print_ratios
from tasks.dataset.masks import MASK_COLUMNS, MaskMethod, decode_objects, write_masks
from tasks.dataset.recipe import Recipe
from tasks.dataset.rows import read_rows
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.snapshot import StoredClip, StoredShard
from tasks.segmentation.objects import read_clip_ids
from tasks.storage.location import location

PEER = "PNG (peer)"


def png_of(objects: NDArray[np.uint8]) -> bytes:
    """Encode an id map as a PNG of the smallest sufficient bit depth."""
    stream = io.BytesIO()
    picture = Image.fromarray(objects)
    picture.putpalette([0, 0, 0, 255, 255, 255])
    bits = next(bits for bits in (1, 2, 4, 8) if objects.max() < 2**bits)
    picture.save(stream, "PNG", bits=bits, optimize=True)
    return stream.getvalue()


def main(options: Sequence[str] = ()) -> None:
    """Print the size of a mask and the time to read it, in both formats."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks mask_storage")
    parser.add_argument("--results", type=Path, default=Path("segmented"), help="folder of gwm segment")
    clips = {
        path.parent.name: list(read_clip_ids(path.parent))
        for path in parser.parse_args(options).results.glob("*/result.json")
    }
    if not clips:
        parser.error("no results of gwm segment there: run gwm segment first, or name their folder by --results")
    masks = [mask for each in clips.values() for mask in each]
    pngs = [png_of(mask) for mask in masks]
    with tempfile.TemporaryDirectory() as folder:
        stored = []
        for name, each in clips.items():
            clip = stored_clip(name, each)
            stored.append(write_masks(folder, clip, MaskMethod(name="things", version="0"), each).of(clip))
        place = location(folder) / "masks"

        def read_table() -> list[NDArray[np.uint8]]:
            return [decode_objects(row) for clip in stored for row in read_rows(place, clip, MASK_COLUMNS)]

        def read_pngs() -> list[NDArray[np.uint8]]:
            return [np.asarray(Image.open(io.BytesIO(png))) for png in pngs]

        assert all(map(np.array_equal, read_table(), read_pngs()))
        seconds = best_seconds({PEER: read_pngs, "dataset": read_table}, rounds=5, clock=time.process_time)
    num_bytes = sum(shard.num_bytes for clip in stored for shard in clip.shards)
    sizes = [total / len(masks) for total in (sum(map(len, pngs)), num_bytes)]
    print(f"{len(masks)} masks, each: PNG {sizes[0]:.0f} bytes, dataset {sizes[1]:.0f} bytes")
    print_ratios("a mask", {name: value / len(masks) for name, value in seconds.items()}, peer=PEER)


def stored_clip(name: str, masks: Sequence[NDArray[np.uint8]]) -> StoredClip:
    """Return a dataset clip with one frame per mask."""
    recipe = Recipe(schema_version=SCHEMA_VERSION)
    height, width = masks[0].shape
    shard = StoredShard(path="", num_bytes=0, num_rows=len(masks), first_frame=0)
    return StoredClip(
        video_id=name.ljust(64, "0"),
        recipe_hash=recipe.hash(),
        recipe=recipe,
        shot=0,
        clip=name,
        source=name,
        width=width,
        height=height,
        shards=(shard,),
    )


if __name__ == "__main__":
    main()
