"""The options of a watcher."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

from tasks.base.errors import InputError
from tasks.base.settings import Settings
from tasks.storage.location import Location, location
from tasks.watch.policies import parse_size


@dataclass(frozen=True, kw_only=True)
class WatchOptions:
    """The options of ``gwm watch``.

    Attributes:
        out: An absolute local folder; with None, nothing is stored.
        model: A model reference; an alias is followed. None is the bundled model.
        keep_bytes: The most that the clips may take; None limits only those of live cameras, to 10 GB.
        footage: Where training samples go; None records none.
        record_minutes: Of such samples, per camera and day.
        only: The kinds whose events are reported; empty reports all.
    """

    out: Path | None = None
    model: str | None = None
    keep_bytes: int | None = None
    footage: Location | None = None
    record_minutes: float = 10.0
    only: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if not 1 / 3 <= self.record_minutes <= 480:
            raise InputError(f"record_minutes={self.record_minutes}: expected 0.34 to 480 minutes per camera and day")

    @classmethod
    def parse(
        cls,
        settings: Settings,
        *,
        out: str | None,
        model: str | None,
        keep: str | None,
        record: bool,
        record_minutes: float = 10.0,
        only: tuple[str, ...] = (),
    ) -> WatchOptions:
        """Build the options from a user's values. Samples go to the folder that ``gwm up`` ingests. Raises GwmError."""
        return cls(
            out=None if out is None else location(out).local_path,
            model=model or None,
            keep_bytes=None if keep is None else parse_size(keep),
            footage=location(os.environ.get("GWM_FOOTAGE") or settings.home_path / "footage") if record else None,
            record_minutes=record_minutes,
            only=only,
        )
