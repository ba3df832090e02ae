"""J after simulated clicks in ``gwm review``, each at the centre of the largest error in the worst frame.

No object is selected and no click is undone. J is computed on the union of all objects.
"""

from __future__ import annotations

import argparse
import shutil
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import cv2
import numpy as np
from PIL import Image

from model.masks.shapes import Mask, Pixel, area, inner_distance, iou
from tasks.review.session.open_clip import OpenClip
from tasks.review.session.session import ReviewSession


def deepest(mask: Mask) -> Pixel:
    """Return the pixel that is farthest from the boundary of a mask."""
    y, x = np.unravel_index(inner_distance(mask).argmax(), mask.shape)
    return int(x), int(y)


def largest_error(found: Mask, truth: Mask) -> Pixel:
    """Return the centre of the largest false-positive or false-negative component."""
    largest = []
    for wrong in (found & ~truth, truth & ~found):
        _, numbers = cv2.connectedComponents(wrong.view(np.uint8), connectivity=4)
        largest.append(wrong & (numbers == np.bincount(numbers[wrong], minlength=1).argmax()))
    return deepest(max(largest, key=area))


def clicked(opened: OpenClip, root: Path, num_clicks: int) -> Iterator[tuple[float, float]]:
    """Yield J before any click and after each, and the seconds until it was propagated."""
    pictures, masks = (
        sorted((root / kind / "480p" / opened.clip.name).iterdir()) for kind in ("JPEGImages", "Annotations")
    )
    truths = [np.asarray(Image.open(file).convert("L")) > 0 for file in masks]
    seconds = 0.0
    for number in range(num_clicks + 1):
        found = [opened.clip.ids(frame) > 0 for frame in range(len(truths))]
        scores = [iou(*pair) if np.any(pair) else 1.0 for pair in zip(found, truths, strict=True)]
        yield 100 * float(np.mean(scores)), seconds
        if number < num_clicks:
            worst = int(np.argmin(scores))
            point = largest_error(found[worst], truths[worst])
            started = time.perf_counter()
            opened.click(worst, point, None, np.asarray(Image.open(pictures[worst])))
            while opened.start_worker().is_busy:
                time.sleep(0.05)
            if problem := opened.start_worker().error:
                raise RuntimeError(problem)
            seconds = time.perf_counter() - started


def main(options: Sequence[str] = ()) -> None:
    """Click into copies of the results of annotated sequences, and print J after each click."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks clicks", description=main.__doc__)
    parser.add_argument("--root", type=Path, required=True, help="sequences in the layout of DAVIS")
    parser.add_argument("--results", type=Path, required=True, help="output of gwm segment ROOT/JPEGImages/480p/*")
    parser.add_argument("--clicks", type=int, default=5)
    parser.add_argument("--missing", action="store_true", help="delete all objects first")
    chosen = parser.parse_args(options)
    rows = []
    for name in sorted(folder.name for folder in (chosen.root / "Annotations/480p").iterdir()):
        with tempfile.TemporaryDirectory() as copy:
            shutil.copytree(chosen.results / name, Path(copy, name))
            with ReviewSession(Path(copy)) as session:
                opened = session.show(0)
                opened.start_worker()  # as the page does when the pointer comes near
                for number, _ in opened.objects() if chosen.missing else ():
                    opened.correct({"do": "delete", "object": number})
                scores, seconds = zip(*clicked(opened, chosen.root, chosen.clicks), strict=True)
        rows.append(scores)
        print(f"{name:28}", *(f"{each:5.2f}" for each in scores), f" longest click {max(seconds):.1f} s", flush=True)
    print(f"{'mean':28}", *(f"{each:5.2f}" for each in np.mean(rows, axis=0)))
    gains = np.diff(rows)
    print(f"{(gains < -0.05).sum()} of {gains.size} clicks cost 0.05 J or more; the least gain is {gains.min():.2f}")
