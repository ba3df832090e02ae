"""Detects data drift: Kolmogorov-Smirnov tests of new footage against the champion's training footage.

::

    footage_drift    choose videos, measure them, write a page    -> DriftReport
    compare_samples  decide from the measurements alone

Each video is one observation, because its frames are correlated. At most MAX_VIDEOS known and MAX_VIDEOS new videos are
measured, on NUM_FRAMES frames each, so the cost does not grow with the dataset.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from statistics import fmean, median

import cv2
import numpy as np
from scipy.stats import ks_2samp

from model.foreground.choose import group_mask
from model.masks.shapes import Image
from tasks.base.errors import DatasetError
from tasks.base.local_paths import without_folder
from tasks.base.progress import no_progress, visit
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.dataset.catalog import open_dataset
from tasks.dataset.clips import mean_motion
from tasks.dataset.frames import FrameReader
from tasks.dataset.rows import read_shard_rows
from tasks.dataset.snapshot import DatasetSnapshot, StoredVideo
from tasks.inspection.preview import spread
from tasks.promotion.ledger import last_judged_version, read_decisions, trained_state
from tasks.registry.model_files import LoadedModel, load_model
from tasks.registry.registry import resolve_model
from tasks.registry.versions import CHAMPION, list_models
from tasks.storage.location import Location, location
from tasks.training.loop.roles import foreground_of, probe_clips
from tasks.visualisation.pages import data_uri, dots, render
from tasks.visualisation.pictures import contact_sheet, jpeg_bytes, resized

MAX_VIDEOS = 32
"""Videos measured per group: enough for every shift of MIN_DISTANCE to be significant."""

MAX_MASKED = 12
"""Videos per group that the champion segments, six frames each; that costs ten times the other measures."""

NUM_FRAMES = 3
"""Frames of a video that are measured, evenly spread."""

MIN_VIDEOS = 5
"""Minimum group size. Fewer new videos are one recording rather than a trend, and too few to train on."""

NEWEST = 8
"""New videos measured, unless more were added at once. Small, so that older videos do not dilute a change."""

MAX_P_VALUE = 0.001
"""With five measures, unchanged footage gives a false alarm in at most one of 200 ingests (50 days of the schedule)."""

MIN_DISTANCE = 0.5
"""The Kolmogorov-Smirnov statistic must exceed this.

New footage from just one of two known cameras reaches exactly this value, and is no reason to retrain.
"""

PAGE = "drift.html"
"""Name of the page in the dataset's folder; each comparison replaces it."""

EMPTY_MASKS = "empty masks"

_SIDE = 224  # about the networks' input size; finer detail does not matter
_EMPTY_SHARE = 1e-3  # of the pixels

# as wide as the page
_TILE_HEIGHT = 96
_NUM_TILES = 7


@dataclass(frozen=True, kw_only=True)
class Statistic:
    """A statistic that is compared. ``less`` and ``more`` describe a change; ``shown`` is its format spec."""

    name: str
    less: str
    more: str
    shown: str
    unit: str = ""


MEASURES = (
    Statistic(name="brightness", less="frames are darker", more="frames are brighter", shown=".0f"),
    Statistic(name="sharpness", less="frames are more blurred", more="frames are sharper", shown=".2f"),
    Statistic(name="size", less="frames are smaller", more="frames are larger", shown=".3f", unit="megapixels"),
    Statistic(name="motion", less="less motion", more="more motion", shown=".2f", unit="% of the diagonal per frame"),
    Statistic(
        name=EMPTY_MASKS,
        less="the champion finds nothing less often",
        more="the champion finds nothing more often",
        shown=".0f",
        unit="% of the masks",
    ),
)

StatisticValues = Mapping[str, Sequence[float]]
"""Values by the name of their measure, one for each video."""


@dataclass(frozen=True, kw_only=True)
class MeasureDrift:
    """One measure of known and of new videos.

    ``distance`` is the Kolmogorov-Smirnov statistic. ``has_drifted`` means both significant and large enough to act on.
    """

    measure: str
    known: tuple[float, ...]
    new: tuple[float, ...]
    distance: float
    p_value: float
    has_drifted: bool
    sentence: str


@dataclass(frozen=True, kw_only=True)
class DriftReport:
    """How new footage differs from what the champion was trained on, or from older footage where there is no champion.

    Attributes:
        version: The dataset version that holds the new footage.
        champion: Reference of the model.
        num_new: Number of new videos measured.
        page: URI of a page with plots and frames.
    """

    dataset: str
    version: int
    champion: str | None
    num_new: int
    comparisons: tuple[MeasureDrift, ...]
    page: str

    @property
    def has_drifted(self) -> bool:
        """Whether training on the new footage is recommended."""
        return any(comparison.has_drifted for comparison in self.comparisons)

    @property
    def sentence(self) -> str:
        """Say what has changed, in words and numbers."""
        changes = [comparison.sentence for comparison in self.comparisons if comparison.has_drifted]
        return "; ".join(changes) or "new footage looks like the footage before it"


def compare_samples(known: StatisticValues, new: StatisticValues) -> tuple[MeasureDrift, ...]:
    """Apply the two-sample Kolmogorov-Smirnov test to each measure that both samples have."""
    return tuple(
        _compare(measure, known[measure.name], new[measure.name])
        for measure in MEASURES
        if known.get(measure.name) and new.get(measure.name)
    )


def _compare(measure: Statistic, known: Sequence[float], new: Sequence[float]) -> MeasureDrift:
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "ks_2samp: Exact calculation unsuccessful")  # it then approximates
        found = ks_2samp(known, new)
    # Most videos have no empty mask, so their median would hide the others.
    name, typical = ("mean", fmean) if measure.name == EMPTY_MASKS else ("median", median)
    before = typical(known)
    now = typical(new)
    has_drifted = bool(found.pvalue < MAX_P_VALUE and found.statistic > MIN_DISTANCE)
    change = f"{measure.more if now > before else measure.less}: " if has_drifted else ""
    values = f"{name} {now:{measure.shown}} instead of {before:{measure.shown}} {measure.unit}".rstrip()
    return MeasureDrift(
        measure=measure.name,
        known=tuple(known),
        new=tuple(new),
        distance=float(found.statistic),
        p_value=float(found.pvalue),
        has_drifted=has_drifted,
        sentence=change + values,
    )


def unlike_both(known: Sequence[MeasureDrift], latest: Sequence[MeasureDrift]) -> tuple[MeasureDrift, ...]:
    """Return the ``known`` comparisons, keeping drift only where it also shows against the latest known videos."""
    distances = {comparison.measure: comparison.distance for comparison in latest}
    return tuple(
        replace(found, has_drifted=found.has_drifted and distances.get(found.measure, 1.0) > MIN_DISTANCE)
        for found in known
    )


def footage_drift(dataset: str, settings: Settings, *, num_added: int = 0) -> DriftReport | None:
    """Compare the newest videos that the champion has not seen with those that it was trained on, and write a page.

    The videos of its rejected challengers count as seen, and footage like the latest seen videos is no drift. If no
    champion was trained on this dataset, the ``num_added`` newest videos are compared with the rest. Returns None if
    either group has fewer than MIN_VIDEOS.
    """
    snapshot = open_dataset(dataset)
    champion, seen = _champion_of(snapshot, settings) or (None, None)
    known, latest, new = choose_videos(snapshot.videos, seen.videos if seen else None, num_added)
    if min(len(known), len(new)) < MIN_VIDEOS:
        return None
    device = select_device(settings)
    model = load_model(str(resolve_model(champion, settings)), device=device) if champion else None
    known_values, known_frames = _measure(replace(snapshot, videos=known), model, device)
    new_values, new_frames = _measure(replace(snapshot, videos=new), model, device)
    comparisons = compare_samples(known_values, new_values)
    if champion and any(comparison.has_drifted for comparison in comparisons):
        # The first videos of a new camera are drift; once the champion was trained on them, later ones are not.
        latest_values, _ = _measure(replace(snapshot, videos=latest), model, device)
        comparisons = unlike_both(comparisons, compare_samples(latest_values, new_values))
    report = DriftReport(
        dataset=snapshot.uri,
        version=snapshot.version,
        champion=champion,
        num_new=len(new),
        comparisons=comparisons,
        page=(location(dataset) / PAGE).uri,
    )
    _write_page(report, [known_frames, new_frames])
    return report


def choose_videos(
    videos: Sequence[StoredVideo], seen: Sequence[StoredVideo] | None, num_added: int
) -> tuple[tuple[StoredVideo, ...], tuple[StoredVideo, ...], tuple[StoredVideo, ...]]:
    """Return the videos to measure: known ones, the latest known ones, and new ones; at most MAX_VIDEOS of each.

    ``seen`` are the champion's training videos; None means all but the ``num_added`` newest. Known videos are sampled
    evenly. New ones are the last ``num_added``, but at least NEWEST, so that a change shows however much unchanged
    footage preceded it. The latest known videos are as many as the new ones.
    """
    by_time = sorted(videos, key=lambda video: (video.published_ms, video.video_id))
    if seen is None:
        seen = by_time[: max(0, len(by_time) - num_added)]
    ids = {video.video_id for video in seen}
    new = [video for video in by_time if video.video_id not in ids][-min(MAX_VIDEOS, max(NEWEST, num_added)) :]
    latest = [video for video in by_time if video.video_id in ids][-max(MIN_VIDEOS, len(new)) :]
    return tuple(spread(seen, MAX_VIDEOS)), tuple(latest), tuple(new)


def look(frame: Image) -> tuple[float, float]:
    """Return brightness, 0..255, and sharpness of a frame.

    Sharpness is the standard deviation of the Laplacian (Pech-Pacheco et al., ICPR 2000) divided by that of the frame,
    since both are lower in a dark frame.
    """
    grey = cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY).astype(np.float32)
    return float(grey.mean()), float(cv2.Laplacian(grey, cv2.CV_32F).std() / max(1.0, float(grey.std())))


def _champion_of(snapshot: DatasetSnapshot, settings: Settings) -> tuple[str, DatasetSnapshot] | None:
    """Return the champion that was trained on this dataset and the state that it has seen; of several, the newest."""
    found = []
    for model in list_models(settings):
        if CHAMPION in model.aliases and (trained_on := trained_state(model, snapshot, settings)):
            # Retraining on the footage of a rejected challenger would only repeat that rejection.
            judged = last_judged_version(read_decisions(model.name, settings), snapshot) or 0
            seen = open_dataset(snapshot.uri, judged) if judged > trained_on.version else trained_on
            found.append((model.reference, seen))
    return max(found, key=lambda each: each[1].version, default=None)


def _measure(snapshot: DatasetSnapshot, model: LoadedModel | None, device: str) -> tuple[StatisticValues, list[Image]]:
    """Measure all videos of a snapshot; return one frame of each as well."""
    motion = mean_motion(snapshot.uri)
    values: dict[str, list[float]] = {measure.name: [] for measure in MEASURES}
    shown = []
    frames = visit(partial(_small_frames, snapshot.frames), snapshot.videos, no_progress, lambda video: video.clip)
    for video, pictures in zip(snapshot.videos, frames, strict=True):
        brightness, sharpness = zip(*map(look, pictures), strict=True)
        values["brightness"].append(median(brightness))
        values["sharpness"].append(median(sharpness))
        values["size"].append(video.width * video.height / 1e6)
        moves = [share for clip in video.clips if (share := motion.get(clip.key)) is not None]
        values["motion"] += [100 * median(moves)] if moves else []
        shown.append(pictures[len(pictures) // 2])
    if model is not None:
        values[EMPTY_MASKS] = _empty_masks(snapshot, model, device)
    return values, shown


def _small_frames(folder: Location, video: StoredVideo) -> list[Image]:
    """Read NUM_FRAMES evenly spaced frames of a video, reduced to at most ``_SIDE`` pixels."""
    wanted = {(2 * number + 1) * video.num_frames // (2 * NUM_FRAMES) for number in range(NUM_FRAMES)}
    frames = []
    first = 0
    for shard in video.shards:
        inside = {number - first for number in wanted if first <= number < first + shard.num_rows}
        for row in read_shard_rows(folder / shard.path, ("jpeg",), inside) if inside else ():
            picture: Image | None = cv2.imdecode(np.frombuffer(row["jpeg"], np.uint8), cv2.IMREAD_COLOR_RGB)
            if picture is None:
                raise DatasetError(f"{folder.uri}/{shard.path} holds a damaged image; run gwm verify to find it")
            frames.append(resized(picture, height=round(picture.shape[0] * min(1, _SIDE / max(picture.shape)))))
        first += shard.num_rows
    return frames


def _empty_masks(snapshot: DatasetSnapshot, model: LoadedModel, device: str) -> list[float]:
    """Return, for a sample of videos, the percentage of empty masks in the video's longest clip."""
    chosen = spread(snapshot.videos, MAX_MASKED)
    longest = [max(video.clips, key=lambda clip: clip.num_frames) for video in chosen]
    videos = [replace(video, shards=clip.shards) for video, clip in zip(chosen, longest, strict=True)]
    shares = []
    for probe in probe_clips(model.method, FrameReader(replace(snapshot, videos=tuple(videos))), device=device):
        masks = group_mask(probe.segmentation.probabilities, foreground_of(model, probe)) > 0.5
        is_empty = masks.float().mean((-2, -1)) < _EMPTY_SHARE
        shares.append(100 * float(is_empty.float().mean()))
    return shares


def _write_page(report: DriftReport, frames: Sequence[Sequence[Image]]) -> None:
    sheet = contact_sheet([spread(row, _NUM_TILES) for row in frames], height=_TILE_HEIGHT)
    known = "trained on" if report.champion else "older"
    html = render(
        "drift.html",
        title=f"Drift of {without_folder(report.dataset)}",
        report=report,
        num_known=len(frames[0]),
        plot=lambda compared: dots({known: compared.known, "new": compared.new}, label=compared.measure),
        frames=data_uri(jpeg_bytes(sheet)),
        least_distance=MIN_DISTANCE,
        most_p=MAX_P_VALUE,
    )
    (location(report.dataset) / PAGE).write_bytes(html.encode())
