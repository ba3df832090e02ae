"""Runs ``gwm.segment`` on the clips, and keeps each result folder until the predictor or the footage changes."""

from __future__ import annotations

import os
import shutil
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil

import gwm
from benchmarks.scoreboard.alterations import ALTERATIONS
from benchmarks.scoreboard.cache import PREDICTOR, UNRELATED, code_digest, digest
from benchmarks.scoreboard.clips import FOLDER_FPS, SETS_WITH_BOXES, SETS_WITH_TRACKS, Clip
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.prediction.spec import PredictorSpec
from tasks.registry.registry import resolve_model

_CPU_FILE = "cpu_seconds.txt"


@dataclass(frozen=True, kw_only=True)
class Product:
    """A preset or model. ``options`` are keyword arguments of ``gwm.segment``, and ``cache`` holds its results."""

    options: dict[str, Any]
    preset: str
    cache: Path

    @classmethod
    def open(cls, cache: Path, model: str | None, **flags: bool) -> Product:
        folder = str(resolve_model(model, Settings())) if model else None
        spec = PredictorSpec.choose(folder, None, **flags)
        weights = [file.read_bytes() for file in sorted(Path(folder).glob("model.*"))] if folder else []
        key = digest(
            [code_digest(PREDICTOR, without=UNRELATED), str(spec.identity), select_device(Settings()), *weights]
        )
        return cls(
            options={"model": folder, **flags}, preset=spec.preset.name, cache=cache / f"{spec.preset.name}-{key}"
        )

    def folder(self, clip: Clip) -> Path:
        """Return where the result folder of a clip is, or will be."""
        return self.cache / clip.set / f"{clip.name}-{footage_digest(clip)}"

    def segment(self, clip: Clip, folder: Path) -> None:
        """Write the result folder of a clip. It appears complete or not at all."""
        folder.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
            footage = _footage(clip, Path(scratch))
            formats = ["mot"] if clip.set in (*SETS_WITH_TRACKS, *SETS_WITH_BOXES) else []
            started = cpu_seconds()
            result = gwm.segment(**footage, out=Path(scratch, "out"), formats=formats, **self.options).folder
            (result / _CPU_FILE).write_text(f"{cpu_seconds() - started:.2f}")
            result.rename(folder)


def cpu_seconds_of(folder: Path) -> float:
    """Return the CPU time of a result: loading the networks, decoding, segmenting, and writing all files."""
    return float((folder / _CPU_FILE).read_text())


def footage_digest(clip: Clip) -> str:
    if clip.set in ALTERATIONS:
        return digest(frame.tobytes() for frame in clip.frames())
    return digest(file.read_bytes() for file in clip.files())


def _footage(clip: Clip, scratch: Path) -> dict[str, Any]:
    """Return the arguments of ``gwm.segment`` that describe the footage."""
    if clip.set in ALTERATIONS:
        return {"source": clip.frames(), "fps": FOLDER_FPS / ALTERATIONS[clip.set].frame_step}
    if clip.set != "davis-150":
        return {"source": clip.source if clip.seed is None else clip.files()[0]}
    (folder := scratch / clip.name).mkdir()
    for index, file in enumerate(clip.files()):
        shutil.copyfile(file, folder / f"{index:05d}{file.suffix}")
    return {"source": folder}


def cpu_seconds() -> float:
    """Return the CPU time of this process and all its descendants, such as the decoders."""
    total = sum(os.times()[:4])
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += sum(child.cpu_times()[:4])
    return total
