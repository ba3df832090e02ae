"""Decides whether a finished result is reused.

A result's key is ``<request>-<digest>``. The request hashes what the user chose: the footage, the options and a model
of their own. The digest is the predictor's, so it also changes with an upgrade. A result with another digest is
segmented again, unless somebody has reviewed or corrected it. No part of the key depends on a path.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from model.video.familiarity import UNTESTED
from tasks.base.errors import InputError, NewerReleaseError, StorageError
from tasks.base.limits import DecodeLimits
from tasks.base.release import stamped, unstamped
from tasks.base.settings import Settings
from tasks.footage.frames import probe
from tasks.footage.identity import stamp_of, video_id
from tasks.footage.search import FootageItem
from tasks.footage.times import capture_clock
from tasks.registry.registry import REALTIME
from tasks.segmentation.provenance import PROVENANCE_FILE, MaskProvenance, parse_provenance
from tasks.segmentation.results.finished import SUMMARY_FILE, cache_key, has_manual_work, read_summary
from tasks.segmentation.results.result_folder import FOOTAGE_FILE
from tasks.segmentation.results.write import ClipSummary
from tasks.segmentation.upgrade import stored_request
from tasks.storage.location import Location
from tasks.storage.retries import is_transient
from tasks.weights.bundled import MOTION_MODEL


@dataclass(frozen=True, kw_only=True)
class FootageHash:
    """The hash of a clip, and its stamp from before it was hashed. A result stores both, to hash it only once."""

    sha256: str
    stamp: str | None
    is_stored: bool = False

    @classmethod
    def find(cls, item: FootageItem, result: Location) -> FootageHash:
        """Read the hash from a result if the footage still has the same stamp, and otherwise compute it."""
        stamp = stamp_of(item, fresh=True)
        file = result / FOOTAGE_FILE
        with suppress(StorageError, ValueError, KeyError, AttributeError):  # missing or damaged
            record = unstamped(json.loads(file.read_bytes()), file.uri)
            if stamp is not None and record["stamp"] == stamp:
                return cls(sha256=str(record["sha256"]), stamp=stamp, is_stored=True)
        return cls(sha256=video_id(item), stamp=stamp)

    def store(self, result: Location) -> None:
        """Write it into a result. A failure only costs the next run time."""
        if self.stamp is not None:
            record = stamped({"sha256": self.sha256, "stamp": self.stamp})
            with suppress(StorageError):
                (result / FOOTAGE_FILE).write_bytes(json.dumps(record).encode())


@dataclass(frozen=True, kw_only=True)
class Reusable:
    """A finished result. It keeps its ``key``, because its corrections refer to it."""

    key: str
    summary: ClipSummary
    notices: tuple[str, ...] = ()


def request_key(origin: MaskProvenance, asked: Mapping[str, Any]) -> str:
    """Return the part of a key that an upgrade leaves unchanged. A bundled model therefore counts by its name."""
    model = origin.model
    is_bundled = model.reference == REALTIME or PurePosixPath(model.uri).parts[-4:-1] == MOTION_MODEL.parts[-4:-1]
    options = json.dumps(asked, sort_keys=True, default=repr)
    return cache_key(origin.source_sha256, model.experiment if is_bundled else model.weights_sha256, options)


def is_timed_by(summary: ClipSummary, item: FootageItem, limits: DecodeLimits) -> bool:
    """Return whether a result has the frame times that its footage would get now."""
    if item.kind == "image" or (summary.assumed_frame_rate is None and limits.frame_rate is None):
        return True
    header = probe(item, limits)
    is_assumed = header.is_rate_assumed and capture_clock(item, limits) is None
    return summary.assumed_frame_rate == (header.frame_rate if is_assumed else None)


def find_reusable(result: Location, key: str, asked: Mapping[str, Any]) -> Reusable | None:
    """Return the finished result that answers ``key`` and its options ``asked``; None if it has to be segmented."""
    if (stored := read_summary(result)) is None:
        return None
    found = Reusable(key=stored[0], summary=stored[1])
    if found.key == key:
        return None if _lacked_features(found.summary) and not has_manual_work(result) else found
    if not has_manual_work(result) or (before := stored_provenance(result)) is None:
        return None
    request = stored_request(found.key) or request_key(before, asked)  # manual work counts more than unknown options
    notice = (
        "kept, because it was reviewed or corrected, although another version of gwm made it: to segment it again, "
        f"delete {result.name}/{SUMMARY_FILE}; gwm review then reapplies the corrections"
    )
    return replace(found, notices=(notice,)) if request == stored_request(key) else None


def _lacked_features(summary: ClipSummary) -> bool:
    """Return whether a failed download of DINOv2 made the masks coarser, which a detector's digest does not show."""
    return UNTESTED in (summary.doubt or "") and Settings().features != "none"


def stored_provenance(result: Location) -> MaskProvenance | None:
    """Return the provenance of a result; None if it is missing or damaged."""
    file = result / PROVENANCE_FILE
    try:
        return parse_provenance(file.read_bytes(), file.uri)
    except (StorageError, InputError) as error:
        if is_transient(error) or isinstance(error, NewerReleaseError):
            raise
        return None
