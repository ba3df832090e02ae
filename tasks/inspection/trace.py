"""Follow a mask, a model or a stored frame back to the footage it comes from.

::

    mask -> its footage, and whether that still exists
         -> model -> training run -> dataset version -> shards -> videos -> their footage

A link that was not recorded, or is unreachable, has a ``problem`` instead of a guess. Accepted targets:

===========================================================  ======================================================
``models:/NAME/3``, ``models:/NAME@alias``, ``runs:/ID``     a model; so is a folder with ``model.json``
``....png``, or the folder of a clip that segment wrote      a mask
``DATASET/CLIP/INDEX``, ``DATASET/VIDEO_ID/INDEX``           a frame; the first 8 digits of a video's SHA-256 suffice
===========================================================  ======================================================
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal

from tasks.base.errors import DatasetError, FootageError, GwmError, InputError, ModelNotFoundError, StorageError
from tasks.base.local_paths import is_hidden
from tasks.base.settings import Settings
from tasks.base.text import clock_time, plural
from tasks.dataset.catalog import dataset_exists, open_dataset
from tasks.dataset.rows import read_rows
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot, StoredClip
from tasks.footage.identity import check_source
from tasks.registry.model_files import Provenance, is_model, read_description
from tasks.registry.registry import resolve_model
from tasks.registry.runs import ARTIFACT_NAME
from tasks.registry.versions import versions_of_run
from tasks.segmentation.provenance import PROVENANCE_FILE, MaskProvenance, parse_provenance, read_chunk
from tasks.segmentation.results.relink import footage_of
from tasks.storage.location import Location, location
from tasks.weights.bundled import model_location

LinkKind = Literal["mask", "frame", "footage", "model", "run", "dataset", "shard", "video", "source"]

_FRAME = re.compile(r"(?P<dataset>.+)/(?P<clip>[^/]+)/(?P<frame>\d+)")
_ID_DIGITS = re.compile(r"[0-9a-f]{8,64}")
_UNKNOWN_FOLDER = "its folder is known only where the masks were made"
_EXPECTED = (
    "a mask (a PNG of gwm segment, or the folder of its clip), a model (models:/NAME/3, models:/NAME@alias, runs:/ID "
    "or a folder), or a frame (DATASET/CLIP/INDEX)"
)


@dataclass(frozen=True, kw_only=True)
class LineageStep:
    """One step of the lineage, with its known ``facts``. ``problem`` says why something is missing or differs."""

    kind: LinkKind
    name: str
    facts: Mapping[str, Any] = field(default_factory=dict)
    problem: str | None = None


@dataclass(frozen=True, kw_only=True)
class TrainedClip:
    """A clip that a model was trained on. shards: file names in the dataset's folder of frames."""

    dataset: str
    clip: str
    video_id: str
    source: str
    num_frames: int
    shards: tuple[str, ...]


@dataclass(frozen=True, kw_only=True)
class Trace:
    """All links from ``target`` to the footage, and the clips that the model was trained on."""

    target: str
    links: tuple[LineageStep, ...]
    clips: tuple[TrainedClip, ...] = ()


def trace(target: str, settings: Settings, *, version: int | None = None) -> Trace:
    """Trace a mask, a model or a frame back to its footage.

    A frame is looked up in dataset ``version``, by default the newest. Raises InputError for any other target and for a
    mask without provenance, DatasetError for a missing frame, and ModelNotFoundError for a missing model.
    """
    if version is not None and (target.startswith(("models:/", "runs:/")) or not _FRAME.fullmatch(target)):
        raise InputError(f"version={version} with {target}: expected a frame, DATASET/CLIP/INDEX; leave it out")
    if target.startswith(("models:/", "runs:/")):
        return _trace_model(target, settings)
    place = model_location(target)
    if (provenance := _provenance_at(place)) is not None:
        return _trace_mask(place, provenance, settings)
    if any(map(is_model, (place, place / ARTIFACT_NAME, place / "data" / "package"))):
        return _trace_model(target, settings)
    named = _FRAME.fullmatch(place.uri)
    if named and dataset_exists(named["dataset"]):
        snapshot = open_dataset(named["dataset"], version)
        return _trace_frame(snapshot, find_clip(snapshot, named["clip"]), int(named["frame"]))
    raise InputError(f"gwm trace {target}: no mask, model or frame is there; expected {_EXPECTED}")


def find_clip(snapshot: DatasetSnapshot, name: str) -> StoredClip:
    """Return the clip of that name, or the only one whose video's SHA-256 begins with it; raises DatasetError."""
    fitting = [clip for clip in snapshot.clips if clip.clip == name]
    if not fitting and _ID_DIGITS.fullmatch(name):
        fitting = [clip for clip in snapshot.clips if clip.video_id.startswith(name)]
    if len(fitting) == 1:
        return fitting[0]
    if fitting:
        names = ", ".join(clip.clip for clip in fitting)
        raise DatasetError(f"{snapshot.pin} has {len(fitting)} clips of video {name}: name one of {names}")
    some = ", ".join(clip.clip for clip in snapshot.clips[:10])
    raise DatasetError(f"{snapshot.pin} has no clip {name!r}; it has {len(snapshot.clips)}, such as {some}")


def _provenance_at(place: Location) -> MaskProvenance | None:
    """Read the provenance of a PNG or of a folder of masks; None when ``place`` is neither."""
    is_png = place.name.lower().endswith(".png")
    if is_png and (found := read_chunk(place.read_bytes(), place.uri)) is not None:
        return found
    folder = place.parent if is_png else place
    for file in (folder / PROVENANCE_FILE, Location(uri=folder.uri.rpartition("/")[0] or "/") / PROVENANCE_FILE):
        if file.exists():
            return parse_provenance(file.read_bytes(), file.uri)
    if is_png:
        raise InputError(
            f"{place.uri} has no provenance: it was written by an earlier release or by a tool that drops PNG text "
            f"chunks, and there is no {PROVENANCE_FILE} beside its folder; segment the footage again"
        )
    return None


def _trace_mask(place: Location, provenance: MaskProvenance, settings: Settings) -> Trace:
    model = provenance.model
    facts = {
        "clip": provenance.clip,
        "frame": provenance.frame,
        "made by": provenance.project_version,
        "adapted to the clip": provenance.adapted_steps and plural(provenance.adapted_steps, "step"),
        "refined by CRF": provenance.crf,
        "not label-free": provenance.supervised_model and f"made with {provenance.supervised_model}",
        "labelled frames of the model": provenance.labelled_frames,
        "corrected": provenance.corrected and "by a person",
    }
    dataset, clips = _dataset_links(model.provenance)
    if same := [f"{clip.dataset}/{clip.clip}" for clip in clips if clip.video_id == provenance.source_sha256]:
        known = {**dataset[0].facts, "this footage itself": ", ".join(same)}
        dataset[0] = LineageStep(kind="dataset", name=dataset[0].name, facts=known)
    links = (
        LineageStep(kind="mask", name=place.uri, facts=_known(facts)),
        _footage_link(
            "footage", _footage_of(place, provenance), provenance.source_sha256, {"sha256": provenance.source_sha256}
        ),
        _model_link(model.reference, model.weights_sha256, model.experiment, model.provenance),
        _run_link(model.provenance, settings),
        *dataset,
    )
    return Trace(target=place.uri, links=links, clips=clips)


def _footage_of(mask: Location, provenance: MaskProvenance) -> str:
    """Return the recorded footage. If this home does not know its folder, search for it near the result."""
    if is_hidden(provenance.source) and mask.is_local:
        for folder in (mask.local_path, *mask.local_path.parents[:2]):
            with suppress(FootageError, OSError):
                return footage_of(folder).uri
    return provenance.source


def _trace_model(reference: str, settings: Settings) -> Trace:
    description = read_description(location(resolve_model(reference, settings)))
    provenance = Provenance.model_validate(description["provenance"])
    model = _model_link(reference, description["weights_sha256"], description["experiment"]["name"], provenance)
    dataset, clips = _dataset_links(provenance)
    return Trace(target=reference, links=(model, _run_link(provenance, settings), *dataset), clips=clips)


def _trace_frame(snapshot: DatasetSnapshot, clip: StoredClip, frame: int) -> Trace:
    shard = clip.shard_of(frame)
    problem = None
    facts: dict[str, Any] = {"clip": clip.clip, "frame": frame, "size": f"{clip.width}x{clip.height}"}
    try:
        facts |= next(iter(read_rows(snapshot.frames, clip, ("time_seconds",), frames=(frame,))))
    except GwmError as error:
        problem = str(error)
    place = {"at": clock_time(facts["time_seconds"])} if "time_seconds" in facts else {}
    rows = {"row": frame - shard.first_frame, "rows": shard.num_rows, "bytes": shard.num_bytes}
    recipe = clip.recipe.model_dump(mode="json", exclude_none=True)
    links = (
        LineageStep(kind="frame", name=f"{snapshot.uri}/{clip.clip}/{frame}", facts=facts),
        LineageStep(kind="dataset", name=str(snapshot.pin), facts=_totals(snapshot)),
        LineageStep(kind="shard", name=(snapshot.frames / shard.path).uri, facts=rows, problem=problem),
        LineageStep(kind="video", name=clip.video_id, facts={"shot": clip.shot, "recipe": clip.recipe_hash, **recipe}),
        _footage_link("source", clip.source, clip.video_id, place),
    )
    return Trace(target=links[0].name, links=links)


def _footage_link(kind: LinkKind, source: str, video_id: str, facts: Mapping[str, Any]) -> LineageStep:
    if is_hidden(source):
        return LineageStep(kind=kind, name=source, facts=facts, problem=_UNKNOWN_FOLDER)
    checked = check_source(source, video_id)
    problem = None if checked.state == "same" else checked.detail
    return LineageStep(kind=kind, name=source, facts={**facts, "state": checked.state}, problem=problem)


def _model_link(reference: str, weights_sha256: str, experiment: str, provenance: Provenance) -> LineageStep:
    facts = {
        "weights sha256": weights_sha256,
        "experiment": experiment,
        "step": provenance.step,
        "code": provenance.code_version,
        "created": provenance.created,
        "started from": provenance.initial_model,
    }
    return LineageStep(kind="model", name=reference, facts=_known(facts))


def _run_link(provenance: Provenance, settings: Settings) -> LineageStep:
    """The run that trained the model, with the names that it is registered under."""
    run = provenance.mlflow_run_id
    facts = _known({"training": provenance.training_id})
    if run is None:
        return LineageStep(
            kind="run", name="unknown", problem="the model names no MLflow run: gwm train did not make it"
        )
    try:
        versions = versions_of_run(settings, run)
    except (StorageError, ModelNotFoundError) as error:
        return LineageStep(kind="run", name=run, facts=facts, problem=f"MLflow does not answer: {error}")
    names = ", ".join(version.reference for version in versions)
    registry = {"registered as": names} if names else {"registered": "no, not in this MLflow"}
    return LineageStep(kind="run", name=run, facts=facts | registry)


def _dataset_links(provenance: Provenance) -> tuple[list[LineageStep], tuple[TrainedClip, ...]]:
    """The dataset versions that a model was trained on, and their clips."""
    if provenance.dataset_uri is None or provenance.dataset_version is None:
        problem = "the model does not say what it was trained on"
        return [LineageStep(kind="dataset", name="unknown", problem=problem)], ()
    first = DatasetPin(uri=provenance.dataset_uri, version=provenance.dataset_version)
    links: list[LineageStep] = []
    clips: list[TrainedClip] = []
    for pin in (first, *provenance.joint_datasets):
        try:
            snapshot = _open_trained_on(pin, provenance.created)
        except GwmError as error:
            links.append(LineageStep(kind="dataset", name=str(pin), problem=str(error)))
            continue
        links.append(LineageStep(kind="dataset", name=str(pin), facts=_totals(snapshot)))
        clips += [
            TrainedClip(
                dataset=snapshot.uri,
                clip=clip.clip,
                video_id=clip.video_id,
                source=clip.source,
                num_frames=clip.num_frames,
                shards=tuple(shard.path for shard in clip.shards),
            )
            for clip in snapshot.clips
        ]
    return links, tuple(clips)


def _open_trained_on(pin: DatasetPin, created: str | None) -> DatasetSnapshot:
    """Open the dataset of a model that was ``created`` at this time; raises a GwmError that says why it is missing."""
    if is_hidden(pin.uri):
        raise DatasetError(_UNKNOWN_FOLDER)
    snapshot = open_dataset(pin.uri, pin.version)
    if created and datetime.fromisoformat(created) < snapshot.created.replace(microsecond=0):
        raise DatasetError("the dataset there was built after this model")
    return snapshot


def _totals(snapshot: DatasetSnapshot) -> dict[str, Any]:
    return {
        "videos": len(snapshot.videos),
        "clips": len(snapshot.clips),
        "frames": snapshot.num_frames,
        "shards": sum(len(video.shards) for video in snapshot.videos),
    }


def _known(facts: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in facts.items() if value is not None}
