"""The sets of the scoreboard, and the frames and annotations of their clips."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

from benchmarks.scoreboard.alterations import ALTERATIONS, Images
from benchmarks.scoreboard.split import FIELDS, HALF_OF, UNDERWATER, UNDERWATER_EMPTY

FOLDER_FPS = 24  # what gwm segment assumes for a folder of frames
LONG_FRAMES = 150
FLY_OVER_SEEDS = (0, 1)
_FLY_OVER_TOOL = "tools/fly_over.py"  # beside the folder of the data

_FRAMES = "JPEGImages/480p/*"
SOURCES = {
    "fixed-cameras": (f"fixed_cameras/{_FRAMES}",),
    "nothing-moves": ("nothing_moves/*.mp4",),
    "underwater": ("underwater/*/*.mp4",),
    "underwater-empty": ("underwater_empty/*/*.mp4",),
    **{name: (f"fields/{name.replace('-', '_')}/*/*.mp4",) for name in FIELDS},
    "tracks": ("tracks/*/*.mp4",),
    "crowds": ("crowds/*/*.mp4",),
    "moving-objects": ("moving_objects/*/*.mp4",),
    "fly-overs": ("tracks/*/*.mp4",),
    "moving-tracks": ("moving_tracks/*/*.mp4",),
    "moving-targets": ("moving_targets/*/*.mp4",),
    "davis": (f"davis16/{_FRAMES}", f"davis16_more/{_FRAMES}"),
    "long-recordings": ("long_masks/*/*.mp4",),
    "davis-150": (f"davis16/{_FRAMES}", f"davis16_more/{_FRAMES}"),
    "davis-train": (f"davis16_train/{_FRAMES}",),
    "davis-objects": (f"davis17/{_FRAMES}",),
}
SETS = (*SOURCES, *ALTERATIONS)
SETS_WITH_TRACKS = ("tracks", "crowds", "fly-overs", "moving-tracks")
SETS_WITH_BOXES = ("underwater", *FIELDS)
SETS_WITHOUT_OBJECTS = ("nothing-moves", "underwater-empty")
SETS_WITH_IDS = ("davis-objects", "moving-objects")

ALTERED = ("highway", "hallandmonitor", "scooter-black", "car-shadow")
"""The clips that are altered: a static and a moving camera of each half."""
_DAVIS = """
    blackswan bmx-trees breakdance camel car-roundabout car-shadow cows dance-twirl dog drift-chicane drift-straight
    goat horsejump-high kite-surf libby motocross-jump paragliding-launch parkour scooter-black soapbox
"""
_TRACKS = "flies-three kitti-17 pets09-s2l1 tud-campus"
_MEMBERS = {
    "fixed-cameras": "birds boats caviar1 cavignal fall freeway hallandmonitor highway highwayii ibmtest2 peds",
    "nothing-moves": " ".join(name for name in HALF_OF if name.startswith(("fixed_", "moving_"))),
    "underwater": UNDERWATER,
    "underwater-empty": UNDERWATER_EMPTY,
    **FIELDS,
    "tracks": _TRACKS,
    "crowds": "mot17-02 pets09-s2l2",
    "moving-objects": """
        cars1 cars2 cars4 cars6 cars9 gold-fish marple1 marple3 marple9 marple10 marple12 marple13 mbike-trick people2
        tennis
    """,
    "fly-overs": " ".join(f"{name}-{seed}" for name in _TRACKS.split() for seed in FLY_OVER_SEEDS),
    "moving-tracks": "mot17-11",
    "moving-targets": "bolt",
    "davis": _DAVIS,
    "long-recordings": "canoe office zoominzoomout",
    "davis-150": _DAVIS,
    "davis-train": "bear boat flamingo",
    "davis-objects": "dogs-jump",
}
MEMBERS = {name: tuple(clips.split()) for name, clips in _MEMBERS.items()} | dict.fromkeys(ALTERATIONS, ALTERED)
"""The clips of each set. A folder may hold fewer, or more, as the official download of DAVIS does."""
QUICK = {
    "fixed-cameras": ("highway", "peds", "hallandmonitor", "boats"),
    "nothing-moves": ("fixed_river", "moving_rocky_trail", "fixed_waving_tree", "moving_house_0"),
    "underwater": ("7434_f1_0606", "7482_f2_0090"),
    "sky-thermal": ("bird001_0010",),
    "congestion": ("i580_0000",),
    "cattle": ("chute_0120",),
    "tracks": ("flies-three", "tud-campus"),
    "moving-objects": ("cars2", "cars9"),
    "davis": ("scooter-black", "car-shadow"),
    "davis-150": ("scooter-black",),
}
"""The subset of ``--subset``."""


@dataclass(frozen=True, kw_only=True)
class Clip:
    """A clip of one set. ``source`` is the video or the folder of frames from which it is made."""

    set: str
    source: Path
    seed: int | None = None
    """Of the virtual camera that films the source, in ``fly-overs``."""

    @property
    def name(self) -> str:
        return self.source.stem if self.seed is None else f"{self.source.stem}-{self.seed}"

    @property
    def half(self) -> str:
        return HALF_OF[self.name]

    @property
    def is_quick(self) -> bool:
        return self.name in QUICK.get(self.set, ())

    def files(self) -> list[Path]:
        """Return the video, or the image of each frame before it is altered."""
        if self.seed is not None:
            return [Path(_fly_over(self.source, self.seed).name, self.source.stem, self.source.name)]
        return self._ordered(sorted(self.source.iterdir())) if self.source.is_dir() else [self.source]

    def frames(self) -> Images:
        """Return the RGB frames."""
        if not self.source.is_dir():
            with av.open(str(self.files()[0])) as container:
                return [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]
        frames = [cv2.imread(str(file), cv2.IMREAD_COLOR_RGB) for file in self.files()]
        alteration = ALTERATIONS.get(self.set)
        return alteration.appearance(alteration.geometry(frames)) if alteration else frames

    def size(self) -> tuple[int, int]:
        """Return the rows and columns of the source."""
        with av.open(str(self.files()[0])) as container:
            return container.streams.video[0].height, container.streams.video[0].width

    def annotation_files(self) -> list[Path]:
        """Return the masks in the order of the frames, or ``gt.txt``, or nothing."""
        if self.source.is_dir():
            return self._ordered(sorted((self.source.parents[2] / "Annotations/480p" / self.name).glob("*.png")))
        folder = self.files()[0].parent
        return sorted([*folder.glob("masks/*.png"), *folder.glob("gt.txt")])

    def masks(self) -> dict[int, NDArray[np.uint8]]:
        """Return the annotated masks by frame index: object ids in ``SETS_WITH_IDS``, otherwise grey levels."""
        files = self.annotation_files()
        masks = [np.array(Image.open(f) if self.set in SETS_WITH_IDS else Image.open(f).convert("L")) for f in files]
        if not self.source.is_dir():
            return {int(file.stem): mask for file, mask in zip(files, masks, strict=True)}
        return dict(enumerate(ALTERATIONS[self.set].geometry(masks) if self.set in ALTERATIONS else masks))

    def _ordered(self, files: list[Path]) -> list[Path]:
        if self.set == "davis-150":
            return [files[index] for index in back_and_forth(len(files), LONG_FRAMES)]
        return files[:: ALTERATIONS[self.set].frame_step] if self.set in ALTERATIONS else files


def video_rate(video: Path) -> float:
    """Return the frames per second of a video."""
    with av.open(str(video)) as container:
        return float(container.streams.video[0].average_rate or 0)


@cache
def _fly_over(video: Path, seed: int) -> tempfile.TemporaryDirectory[str]:
    """Film a recording with a camera that pans, turns and zooms, into a folder that lasts as long as this process."""
    folder = tempfile.TemporaryDirectory(prefix="gwm_fly_over_")
    tool = video.parents[3] / _FLY_OVER_TOOL
    subprocess.run([sys.executable, tool, video.parent, folder.name, str(seed)], check=True)
    return folder


def back_and_forth(num_frames: int, length: int) -> list[int]:
    """Return ``length`` frame indices that play a clip forwards and backwards, without repeating its ends."""
    period = [*range(num_frames), *range(num_frames - 2, 0, -1)]
    return [period[index % len(period)] for index in range(length)]


def find_clips(data: Path) -> list[Clip]:
    """Return the clips of all sets that the folder holds, the quick subset first."""
    clips = [clip for clip in _originals(data) if clip.name in MEMBERS[clip.set]]
    altered = [clip for clip in clips if clip.name in ALTERED and clip.set != "davis-150"]
    clips += [replace(clip, set=name) for name in ALTERATIONS for clip in altered]
    return sorted(clips, key=lambda clip: not clip.is_quick)


def absent_clips(clips: Sequence[Clip], sets: Sequence[str]) -> str:
    """Return how many clips each of the sets lacks, or an empty string if all are complete."""
    missing = Counter({name: len(MEMBERS[name]) for name in sets}) - Counter(clip.set for clip in clips)
    return ", ".join(f"`{name}` {count} of {len(MEMBERS[name])}" for name, count in missing.items())


def _originals(data: Path) -> Iterator[Clip]:
    seeds = FLY_OVER_SEEDS if (data.parent / _FLY_OVER_TOOL).exists() else ()
    for name, patterns in SOURCES.items():
        for source in (source for pattern in patterns for source in sorted(data.glob(pattern))):
            yield from (Clip(set=name, source=source, seed=seed) for seed in (seeds if name == "fly-overs" else [None]))
