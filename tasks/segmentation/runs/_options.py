"""The options of ``segment`` and ``segment-dataset``."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from model.video import PredictorConfig, TrackFilter, presets
from tasks.footage import DecodeOptions
from tasks.ingest_options import EstimatorName
from tasks.object_options import ObjectOptions
from tasks.prediction import choose_preset
from tasks.storage import OnBytes


@dataclass(frozen=True, kw_only=True)
class SegmentOptions:
    """How footage is decoded, segmented and written."""

    preset: PredictorConfig = presets.TRAINED_METHOD
    shipped: PredictorConfig | None = None
    """The preset as ``segment_options`` chose it. Only while ``preset`` equals it does the name identify it."""
    decode: DecodeOptions = field(default_factory=DecodeOptions)
    objects: ObjectOptions | None = None
    """The user's limits for small and short tracks; None keeps the preset's."""
    formats: tuple[str, ...] = ()
    """Formats to write besides PNG, from ``MASK_FORMATS``."""
    chosen: tuple[int, ...] = ()
    """Ids of the objects that cut-outs show; all if empty."""
    model_reference: str | None = None
    """The model's name in the provenance of the masks; its folder if None."""

    @property
    def config(self) -> PredictorConfig:
        """The preset with the user's limits."""
        if self.objects is None:
            return self.preset
        limits = TrackFilter(min_area_fraction=self.objects.min_size, min_seconds=self.objects.min_seconds)
        return replace(self.preset, track_filter=limits)

    @property
    def estimator(self) -> EstimatorName:
        """Name of the preset's optical flow estimator."""
        return self.preset.flow.estimator


def segment_options(
    folder: str | None = None,
    *,
    quick: bool = False,
    resting: bool = False,
    sam2: bool = False,
    crf: str | None = None,
    on_bytes: OnBytes | None = None,
) -> SegmentOptions:
    """Return the default options for a model, or for the default pipeline; see ``choose_preset``."""
    preset = choose_preset(folder, quick=quick, resting=resting, crf=crf, sam2=sam2, on_bytes=on_bytes)
    return SegmentOptions(preset=preset, shipped=preset)
