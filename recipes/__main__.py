"""Retrain a bundled checkpoint: ``python -m recipes NAME --out DIR [--footage DIR] [--short]``.

``tasks/weights/bundled/README.md`` describes the checkpoints. Datasets and pseudo-labels are kept in ``work`` below
``--out``, and training runs in ``GWM_HOME``, so a repeated command reuses them.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import logging
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from model.errors import GwmError
from pipelines.runtime.environment import EXPERIMENTS, load_settings, prepare_environment
from recipes import detector_network, foreground_network, instance_network, mask_refiner
from recipes.click_network import train_click_network
from recipes.cut_outs import read_images
from recipes.data import uses_of_clips, verify_clips, write_excerpts
from recipes.foreground_network import read_material, train_foreground_network
from recipes.gwm_model import train_head
from recipes.motion_model import SHORT_STAGES, STAGES, train_motion_model
from recipes.object_features import train_object_features
from tasks.base.errors import InputError
from tasks.base.release import code_version
from tasks.experiment.config import load_experiment
from tasks.experiment.presets import Override
from tasks.registry.model_files import load_things_model, publish_copy
from tasks.storage.location import location, prove_writable
from tasks.training.driver.train import TrainingResult, train
from tasks.weights.bundled import (
    CLICK_NETWORK,
    CLOSE_UP_NETWORK,
    DETECTOR_NETWORK,
    FOLLOWING_NETWORK,
    GWM_MODEL,
    INSTANCE_NETWORK,
    MASK_REFINER,
    MOTION_MODEL,
    OBJECT_FEATURES,
    THINGS_MODEL,
)

_BUNDLED = {
    path.stem: path
    for path in (
        GWM_MODEL,
        MOTION_MODEL,
        THINGS_MODEL,
        OBJECT_FEATURES,
        CLICK_NETWORK,
        MASK_REFINER,
        DETECTOR_NETWORK,
        FOLLOWING_NETWORK,
        INSTANCE_NETWORK,
        CLOSE_UP_NETWORK,
    )
}
_CONTINUED_FROM = {FOLLOWING_NETWORK.stem: DETECTOR_NETWORK, CLOSE_UP_NETWORK.stem: INSTANCE_NETWORK}
_MANIFEST_OF = {OBJECT_FEATURES.stem: GWM_MODEL}
_RESUMABLE = {
    DETECTOR_NETWORK.stem: detector_network.NUM_STEPS,
    FOLLOWING_NETWORK.stem: foreground_network.NUM_STEPS,
    INSTANCE_NETWORK.stem: instance_network.NUM_STEPS,
    CLOSE_UP_NETWORK.stem: instance_network.NUM_STEPS,
    MASK_REFINER.stem: mask_refiner.NUM_STEPS,
}
"""With their numbers of steps."""
_SHORT_CLIPS = 4
_SHORT_STEPS = 40
_SHORT_COMPOSITES = 20

# a head that saw two frames of each clip missed swimming birds
_THINGS_STEPS = 400
_THINGS_FRAMES = 490


def run_recipe(
    name: str,
    out: Path,
    footage: Path | None,
    manifest: Path | None,
    *,
    short: bool,
    start: Path | None = None,
) -> dict[str, Any]:
    """Train the checkpoint ``name`` into the folder ``out`` and return its metrics. ``start`` has initial weights."""
    if start and not (start.is_file() and name in _RESUMABLE):
        raise InputError(f"--start {start} for {name}: expected a weights file of one of {', '.join(_RESUMABLE)}")
    target = out / _BUNDLED[name].name
    settings = load_settings()
    provenance: dict[str, Any] = {"recipe": name, "short": short, "code_version": code_version()}
    prove_writable(location(str(out)))
    if name == MOTION_MODEL.name:
        stages = SHORT_STAGES if short else STAGES
        preset = load_experiment("motion", EXPERIMENTS)
        results = train_motion_model(preset, stages, location(str(target)), settings)
        return _record(target, {**provenance, "stages": [asdict(stage) for stage in stages]}, results)
    own = _MANIFEST_OF.get(name, _BUNDLED[name]).with_suffix(".csv")
    manifest = manifest or (own if own.exists() else THINGS_MODEL / "CREDITS.csv")
    if footage is None:
        raise InputError(f"{name} is trained on footage: give the folder of the clips in {manifest} with --footage")
    provenance["clips"] = clips = verify_clips(manifest, footage, _SHORT_CLIPS if short else None)
    files = [str(footage.absolute() / file) for file in clips]
    work = out / "work" / hashlib.sha256(json.dumps(clips).encode()).hexdigest()[:12]
    if name == GWM_MODEL.name:
        return _train_head(files, work, target, provenance)
    if name in _RESUMABLE:
        uses = dict(zip(files, map(uses_of_clips(manifest).__getitem__, clips), strict=True))
        return _train_resumable(target, uses, work, provenance, start or _CONTINUED_FROM.get(name))
    things = load_things_model()  # fails early if DINOv2 is not available
    provenance["features_sha256"] = things.config.features_sha256
    if name == THINGS_MODEL.name:
        _gwm("ingest", *files, "--dataset", str(work / "dataset"), "--gaps", "1")
        num_steps, num_frames = (_SHORT_STEPS, 24) if short else (_THINGS_STEPS, _THINGS_FRAMES)
        changes = [Override("optimisation.num_steps", num_steps), Override("method.num_frames", num_frames)]
        result = train(load_experiment("things", EXPERIMENTS, changes), str(work / "dataset"), None, settings)
        publish_copy(location(result.model_uri), location(str(target)), None)
        return _record(target, provenance, [result])
    steps = {"num_steps": _SHORT_STEPS} if short else {}
    if name == CLICK_NETWORK.stem:
        _gwm("segment", *write_excerpts(files, work / "excerpts"), "--quick", "--out", str(work / "masks"))
        return train_click_network(work / "masks", things, target, provenance, **steps)
    _gwm("segment", *files, "--out", str(work / "results"))
    composites = {"num_composites": _SHORT_COMPOSITES} if short else {}
    return train_object_features(work / "results", things, target, provenance, **steps, **composites)


def _train_resumable(
    target: Path, uses: dict[str, str], work: Path, provenance: dict[str, Any], start: Path | None
) -> dict[str, float]:
    """Train one of ``_RESUMABLE`` on the files in ``uses``."""
    num_steps = _SHORT_STEPS if provenance["short"] else _RESUMABLE[target.stem]
    origin = f"-{hashlib.sha256(start.read_bytes()).hexdigest()[:12]}" if start else ""
    checkpoint = work / f"{target.stem}{origin}-{num_steps}.pt"
    if target.stem == MASK_REFINER.stem:
        images = read_images(uses, work / "masks")
        return mask_refiner.train_mask_refiner(*images, target, checkpoint, provenance, num_steps, start)
    if target.stem == FOLLOWING_NETWORK.stem:
        material = read_material(uses, work / "labels")
        return train_foreground_network(material, target, checkpoint, provenance, num_steps, start, follows=True)
    if target.stem == DETECTOR_NETWORK.stem:
        material = read_material(uses, work / "labels")
        return detector_network.train_detector_network(material, target, checkpoint, provenance, num_steps, start)
    labelled = [(use, instance_network.labelled_frames(file, work / "foreground")) for file, use in uses.items()]
    return instance_network.train_instance_network(labelled, target, checkpoint, provenance, num_steps, start)


def _train_head(files: list[str], work: Path, target: Path, provenance: dict[str, Any]) -> dict[str, float]:
    """Train the head of the preset ``gwm`` from random weights."""
    changes = [
        Override("method.starts_from_bundled", False),
        Override("method.learns_from_footage", False),
        Override("method.dino.dropout", 0.3),
        Override("method.dino.decoder", "upsampling"),
    ]
    experiment = load_experiment("gwm", EXPERIMENTS, changes)
    metrics = train_head(
        files, experiment, work, location(str(target)), *([_SHORT_STEPS] if provenance["short"] else [])
    )
    (target / "recipe.json").write_text(json.dumps({**provenance, **metrics}, indent=2), encoding="utf-8")
    return metrics


def _gwm(*arguments: str) -> None:
    """Run a ``gwm`` command; if it fails, it has printed the reason, so exit with its status."""
    if status := subprocess.run([sys.executable, "-m", "pipelines.cli", *arguments], check=False).returncode:
        raise SystemExit(status)


def _record(model: Path, provenance: dict[str, Any], results: list[TrainingResult]) -> dict[str, Any]:
    """Write ``recipe.json`` into a model folder and return the metrics of the last training run."""
    record = {**provenance, "runs": [asdict(result) for result in results]}
    (model / "recipe.json").write_text(json.dumps(record, indent=2), encoding="utf-8")
    return results[-1].metrics


def main(arguments: list[str] | None = None) -> None:
    """Train one of the bundled checkpoints again, from data verified by SHA-256."""
    parser = argparse.ArgumentParser(prog="python -m recipes", description=main.__doc__)
    parser.add_argument("name", choices=list(_BUNDLED))
    parser.add_argument("--out", type=Path, required=True, help="local folder for the checkpoint")
    parser.add_argument("--footage", type=Path, help="local folder of the clips and photos; motion_model needs none")
    parser.add_argument("--manifest", type=Path, help="CSV of your own clips: file, sha256")
    parser.add_argument("--short", action="store_true", help="smoke test on little data; the result is not usable")
    parser.add_argument("--start", type=Path, help=f"initial weights for {', '.join(_RESUMABLE)}")
    options = parser.parse_args(arguments)
    logging.basicConfig(format="%(message)s")
    logging.getLogger("recipes").setLevel(logging.INFO)
    try:
        prepare_environment(load_settings())
        metrics = run_recipe(
            options.name,
            options.out,
            options.footage,
            options.manifest,
            short=options.short,
            start=options.start,
        )
    except GwmError as error:
        parser.exit(1, f"error: {error}\n")
    sys.stdout.write(f"wrote {options.out / _BUNDLED[options.name].name}: {json.dumps(metrics)}\n")


if __name__ == "__main__":
    main()
