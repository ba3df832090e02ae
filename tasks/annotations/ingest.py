"""Adds a folder of labels to a dataset, each frame with an excerpt of the footage around it.

A file that is read again replaces all that it gave before. What it says unchanged is kept as it was stored, so its
footage is not needed again. The labels of a file that is gone stay, unless they are pruned.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, fields, replace
from itertools import groupby

from model.masks.resize import downscale
from tasks.annotations.folder import EXPECTED, LabelFolder
from tasks.annotations.listed import ListedFrame, path_of
from tasks.annotations.matching import Catalogue, Footage, Problems, match_frames
from tasks.base.errors import FootageError, InputError, describe_all
from tasks.base.progress import OnProgress, no_progress
from tasks.base.text import plural
from tasks.dataset.annotations import AnnotatedFrame, labels_folder, publish_annotations, read_annotations
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.recipe import Recipe
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip, StoredShard
from tasks.dataset.windows import WINDOW_FRAMES
from tasks.dataset.writer import FrameRow, Outbox, VideoLabel, write_video
from tasks.footage.albums import split_albums
from tasks.footage.discovery import discover
from tasks.footage.files import IMAGE_EXTENSIONS, VIDEO_EXTENSIONS, extension
from tasks.footage.frames import DecodeOptions, Frame, iterate_frames
from tasks.footage.identity import video_id
from tasks.footage.search import FootageItem
from tasks.ingest.rows import stored_jpeg
from tasks.storage.retries import is_transient

MIN_TO_HOLD_OUT = 8
"""With fewer labelled moments, a model needs all of them."""

_HELD_OUT_EVERY = 5
_MOMENT_FRAMES = 16  # the frames of one moment are too alike to be on both sides of the split

_MAX_SIDE_PX = 960  # what a detector gets of a frame
_RECIPE = Recipe(max_side=_MAX_SIDE_PX, jpeg_quality=92, gaps=(), flow_estimator="none", schema_version=2)


@dataclass(frozen=True, kw_only=True)
class LabelSummary:
    """The labels of a dataset's ``version`` after an ingest, and the ``problems`` of those that were left out."""

    version: int
    sentence: str
    problems: tuple[str, ...]


def ingest_labels(
    labels: LabelFolder,
    dataset_uri: str,
    sources: Sequence[str] = (),
    *,
    prune: bool = False,
    allow_empty: bool = False,
    on_progress: OnProgress = no_progress,
) -> LabelSummary:
    """Store the labels whose footage is beside them, in ``sources`` or in the dataset. The call is idempotent.

    Raises:
        InputError: if no frame of the folder can be used, unless ``allow_empty``.
    """
    dataset = open_dataset(dataset_uri)
    before = read_annotations(dataset)
    stored = {each.entry: each for each in before}
    frames = [stored[each.digest] for each in labels.frames if each.digest in stored]
    problems = Problems(labels.problems, settled=stored)
    if len(frames) < len(labels.frames):
        catalogue = Catalogue(labels, known_footage(sources, dataset), dataset.clips)
        matched = match_frames(labels.frames, catalogue, problems).items()
        left = [(it, own) for it, listed in matched if (own := _unstored(listed, stored))]
        for done, (footage, listed) in enumerate(left):
            on_progress(done, len(left), footage.clip)
            frames += _annotated(footage, listed, dataset, before, problems)
        on_progress(len(left), len(left))
    if not (frames or allow_empty):
        cause = describe_all(problems.sentences()) or f"expected {EXPECTED}"
        raise InputError(f"no usable label in {labels.uri}: {cause}")
    root = path_of(labels.uri)

    def is_replaced(each: AnnotatedFrame) -> bool:
        is_unreadable = any(problem.startswith(each.file) for problem in labels.problems)
        return each.file in labels.files or (prune and path_of(each.file).is_relative_to(root) and not is_unreadable)

    def update(present: Sequence[AnnotatedFrame]) -> list[AnnotatedFrame]:
        kept = (each for each in present if not is_replaced(each))
        return with_held_out({each.key: each for each in (*kept, *frames)}.values(), present)

    version = publish_annotations(dataset_uri, update)
    sentence = describe_labels(read_annotations(open_dataset(dataset_uri, version)), before)
    return LabelSummary(version=version, sentence=sentence, problems=tuple(problems.sentences()))


def _unstored(frames: Mapping[int, ListedFrame], stored: Collection[str]) -> dict[int, ListedFrame]:
    return {frame: listed for frame, listed in frames.items() if listed.digest not in stored}


def known_footage(sources: Sequence[str], dataset: DatasetSnapshot | None = None) -> list[FootageItem]:
    """Return the clips and photos in ``sources``, and the sources of a dataset's videos."""
    items = []
    for video in dataset.videos if dataset else ():
        is_file = extension(video.source) in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS
        items.append(FootageItem(uri=video.source, clip=video.clip, kind="video" if is_file else "frames"))
    with suppress(InputError):  # there is none
        items += split_albums(discover(sources)).items
    return items


def with_held_out(frames: Iterable[AnnotatedFrame], before: Iterable[AnnotatedFrame]) -> list[AnnotatedFrame]:
    """Hold out new moments until they are a fifth of all. A moment that was labelled ``before`` keeps its side."""

    def moment(each: AnnotatedFrame) -> tuple[str, int]:
        return each.excerpt.video_id, each.frame // _MOMENT_FRAMES

    frames = sorted(frames, key=lambda each: each.key)
    moments = dict.fromkeys(map(moment, frames))
    sides = {moment(each): each.is_held_out for each in before if moment(each) in moments}
    num_held_out = sum(sides.values())
    for new in [each for each in moments if each not in sides]:
        wanted = (len(sides) + 1 + _HELD_OUT_EVERY // 2) // _HELD_OUT_EVERY
        sides[new] = len(moments) >= MIN_TO_HOLD_OUT and num_held_out < wanted
        num_held_out += sides[new]
    return [replace(each, is_held_out=sides[moment(each)]) for each in frames]


def describe_labels(frames: Sequence[AnnotatedFrame], before: Sequence[AnnotatedFrame]) -> str:
    """Summarise the labels of a dataset, and how many frames differ from ``before``."""
    objects = [each for frame in frames for each in frame.objects if not each.is_ignored]
    known = {(each.key, each.objects) for each in before}
    counts = {
        "new or changed": sum((each.key, each.objects) not in known for each in frames),
        "empty": sum(not each.objects for each in frames),
        "held out for the gate": sum(each.is_held_out for each in frames),
    }
    details = ", ".join(f"{count} {what}" for what, count in counts.items() if count) or "none new"
    kinds = ", ".join(sorted({each.kind for each in objects if each.kind}))
    return (
        f"the dataset has {plural(len(frames), 'labelled frame')} ({details}) with {plural(len(objects), 'object')}"
        + (f" of the kinds {kinds}" if kinds else "")
    )


def _annotated(
    footage: Footage,
    listed: Mapping[int, ListedFrame],
    dataset: DatasetSnapshot,
    before: Sequence[AnnotatedFrame],
    problems: Problems,
) -> Iterator[AnnotatedFrame]:
    """Yield the listed frames of one footage, after storing the excerpts that ``before`` lacks."""
    try:
        size, excerpts = _excerpts(footage, {frame // WINDOW_FRAMES for frame in listed}, dataset, before)
    except FootageError as error:
        if is_transient(error):
            raise
        for each in listed.values():
            problems.add(each, error)
        return
    pin = replace(dataset.pin, uri=labels_folder(dataset.uri).uri)
    for frame, each in listed.items():
        excerpt, first = excerpts.get(frame // WINDOW_FRAMES, (None, 0))
        try:
            if excerpt is None or frame >= first + excerpt.num_frames:
                raise InputError(f"{footage.clip} ends before it: expected the labels of this footage")
            objects = each.fitted(size)
        except InputError as error:
            problems.add(each, error)
            continue
        yield AnnotatedFrame(
            excerpt=excerpt,
            index=frame - first,
            frame=frame,
            seconds=FrameReader.of_clip(pin, excerpt).read_seconds(0, frame - first),
            objects=objects,
            file=each.file,
            entry=each.digest,
        )


def _excerpts(
    footage: Footage, numbers: Collection[int], dataset: DatasetSnapshot, before: Sequence[AnnotatedFrame]
) -> tuple[tuple[int, ...], dict[int, tuple[StoredClip, int]]]:
    """Return the size of the frames, and excerpts by their number, each with the position of its first frame.

    Excerpts follow each other without a gap. The last one reaches back into its predecessor, so that it is as long.
    """
    if isinstance(footage, StoredClip):
        identity, source = hashlib.sha256(repr(footage.key).encode()).hexdigest(), footage.source
        size: tuple[int, ...] = (footage.height, footage.width)
        frames = _stored_frames(dataset, footage)
    else:
        identity, source = video_id(footage), footage.uri
        with closing(iterate_frames(footage)) as whole:
            size = next(whole).image.shape
        frames = iterate_frames(footage, DecodeOptions(max_side=_MAX_SIDE_PX))
    found = {it.excerpt.shot: (it.excerpt, it.frame - it.index) for it in before if it.excerpt.video_id == identity}
    missing = set(numbers) - found.keys()
    recent = deque[Frame](maxlen=WINDOW_FRAMES)
    with closing(frames):
        for number, part in groupby(frames, lambda frame: frame.index // WINDOW_FRAMES) if missing else ():
            recent.extend(part)
            if number in missing:
                label = VideoLabel(video_id=identity, recipe=_RECIPE, clip=footage.clip, source=source, shot=number)
                found[number] = _write(dataset.uri, label, recent), recent[0].index
            if number == max(missing):
                break
    return size, found


def _stored_frames(dataset: DatasetSnapshot, clip: StoredClip) -> Generator[Frame]:
    reader = FrameReader.of_clip(dataset.pin, clip)
    for index in range(clip.num_frames):
        image = downscale(reader.read_image(0, index).permute(1, 2, 0).contiguous().numpy(), _MAX_SIDE_PX)
        yield Frame(index=index, time_seconds=reader.read_seconds(0, index), image=image, source_name="")


def _write(dataset_uri: str, label: VideoLabel, frames: Sequence[Frame]) -> StoredClip:
    height, width = frames[0].image.shape[:2]
    rows = (
        FrameRow(
            time_seconds=each.time_seconds,
            width=width,
            height=height,
            jpeg=stored_jpeg(each, _RECIPE),
            annotation=None,
            flows={},
        )
        for each in frames
    )
    with Outbox() as outbox:
        written = write_video(labels_folder(dataset_uri).uri, label, rows, outbox=outbox)
        outbox.flush()
    shards = tuple(StoredShard(**{each.name: getattr(it, each.name) for each in fields(StoredShard)}) for it in written)
    return StoredClip(**vars(label), recipe_hash=_RECIPE.hash(), width=width, height=height, shards=shards)
