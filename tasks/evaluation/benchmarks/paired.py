"""Benchmarks that pair every frame with a plain mask: DAVIS2016, SegTrackv2, rendered and reviewed footage, stills."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

from tasks.base.errors import DatasetError
from tasks.base.text import plural
from tasks.decoding.annotations import decode_annotation
from tasks.evaluation.benchmarks.files import is_folder, paired_folders, require_folder, shortened, stem, subfolders
from tasks.evaluation.benchmarks.types import BenchmarkFamily, BenchmarkSequence, MaskFiles
from tasks.footage.files import base_name, list_folder
from tasks.footage.search import FootageItem
from tasks.segmentation.results.relink import footage_of
from tasks.segmentation.results.result_folder import RESULT_FILE
from tasks.storage.location import location


def _read_davis(root: str) -> dict[str, BenchmarkSequence]:
    layout = "JPEGImages/480p/<sequence>/*.jpg and Annotations/480p/<sequence>/*.png"
    return paired_folders(f"{root}/JPEGImages/480p", f"{root}/Annotations/480p", layout)


DAVIS16 = BenchmarkFamily(
    read=_read_davis,
    copies={
        "the validation split": (
            {"blackswan": 50, "bmx-trees": 80, "breakdance": 84, "camel": 90, "car-roundabout": 75, "car-shadow": 40}
            | {"cows": 104, "dance-twirl": 90, "dog": 60, "drift-chicane": 52, "drift-straight": 50, "goat": 90}
            | {"horsejump-high": 50, "kite-surf": 50, "libby": 49, "motocross-jump": 40, "paragliding-launch": 80}
            | {"parkour": 100, "scooter-black": 43, "soapbox": 99}
        )
    },
)
"""Perazzi et al., CVPR 2016; one object per sequence, foreground above 128. Users also annotate their own footage in
this layout, so sequences with other names are scored too."""


def _read_segtrack(root: str) -> dict[str, BenchmarkSequence]:
    layout = "JPEGImages/<sequence>/* and Annotations/<sequence>/[<object>/]*.png (or GroundTruth)"
    folders = [f"{root}/Annotations", f"{root}/GroundTruth"]
    masks = next((folder for folder in folders if is_folder(folder)), folders[0])
    return paired_folders(f"{root}/JPEGImages", masks, layout)


_SEGTRACK_FRAMES = {
    "bird_of_paradise": 97,
    "birdfall": 30,
    "bmx": 36,
    "cheetah": 29,
    "drift": 74,
    "frog": 279,
    "girl": 21,
} | {"hummingbird": 29, "monkey": 31, "monkeydog": 71, "parachute": 51, "penguin": 42, "soldier": 32, "worm": 154}

SEGTRACKV2 = BenchmarkFamily(
    read=_read_segtrack,
    copies={
        "the copy of 976 frames (RCF's list)": _SEGTRACK_FRAMES,
        "the copy of 1066 frames (GWM's)": _SEGTRACK_FRAMES | {"bird_of_paradise": 98, "worm": 243},
    },
    headline_protocol="gwm-frames",
)
"""Li et al., ICCV 2013; up to six objects per sequence, which count as one. Motion Grouping's preparation adds their
masks in eight bits, so that pixels of two objects are 254: still above 128."""


def _read_rendered(root: str) -> dict[str, BenchmarkSequence]:
    """Pair videos with the masks of their frames, in order."""
    layout = "footage/*.mp4 and truth/<clip>/masks/*.png"
    footage, truth = (require_folder(f"{root}/{name}", layout) for name in ("footage", "truth"))
    annotated = subfolders(truth)
    sequences = {}
    for video in list_folder(footage).videos:
        if (name := stem(video)) in annotated:
            masks = list_folder(require_folder(f"{truth}/{name}/masks", layout)).images
            sequences[name] = BenchmarkSequence(
                name=name,
                footage=FootageItem(uri=video, clip=name, kind="video"),
                annotations=tuple(MaskFiles(addresses=(mask,)) for mask in masks),
            )
    if not sequences:
        raise DatasetError(f"{footage}: expected videos with masks of the same name in {truth}")
    return sequences


RENDERED = BenchmarkFamily(read=_read_rendered)


def _read_reviewed(root: str) -> dict[str, BenchmarkSequence]:
    """Return every clip saved in ``gwm review``; saving declares the masks of all its frames correct."""
    results = sorted(location(root).local_path.glob(f"*/{RESULT_FILE}"))
    reviewed = [result.parent for result in results if "review" in json.loads(result.read_bytes())]
    found = {folder.name: _reviewed_sequence(folder) for folder in reviewed}
    videos = {name: sequence for name, sequence in found.items() if sequence.footage.kind != "image"}
    if not videos:
        raise DatasetError(
            f"{root}: no clip was saved in gwm review: run that, and save corrections or mark clips as reviewed"
        )
    return videos


def _reviewed_sequence(folder: Path) -> BenchmarkSequence:
    masks = sorted((folder / "masks").iterdir())
    return BenchmarkSequence(
        name=folder.name,
        footage=footage_of(folder),
        annotations=tuple(MaskFiles(addresses=(str(mask),)) for mask in masks),
    )


REVIEWED = BenchmarkFamily(read=_read_reviewed)


def _read_stills(root: str, parent: str, images: str, masks: str, central_square: bool) -> dict[str, BenchmarkSequence]:
    """Pair the images and masks of two folders, with or without subfolders, in sorted order, as GWM's code does."""
    base = f"{root}/{parent}" if is_folder(f"{root}/{parent}") else root
    layout = f"{parent}/{images} and {parent}/{masks}"
    pictures, annotations = (_sorted_images(require_folder(f"{base}/{folder}", layout)) for folder in (images, masks))
    alone = [name for name in pictures if name not in annotations]
    unused = [name for name in annotations if name not in pictures]
    if len(pictures) != len(annotations) or (alone and len(alone) < len(pictures)) or not pictures:
        raise DatasetError(
            f"{base}: {plural(len(pictures), 'image')} and {plural(len(annotations), 'mask')}; images without a mask: "
            f"{shortened(alone) or 'none'}; masks without an image: {shortened(unused) or 'none'}. "
            "Expected one mask for each image, since they are paired in the order of their names"
        )
    return {
        name: BenchmarkSequence(
            name=name,
            footage=FootageItem(uri=image, clip=name, kind="image"),
            annotations=(MaskFiles(addresses=(mask,), decode=partial(decode_annotation, soft=True)),),
            central_square=central_square,
        )
        for (name, image), mask in zip(pictures.items(), annotations.values(), strict=True)
    }


def _sorted_images(folder: str) -> dict[str, str]:
    """Return the addresses of a folder's images by their path below it without extension, sorted by that path."""
    listing = list_folder(folder)
    images = {stem(file): file for file in listing.images}
    for subfolder in listing.folders:
        images |= {f"{base_name(subfolder)}/{stem(file)}": file for file in list_folder(subfolder).images}
    return dict(sorted(images.items()))


def _stills(parent: str, images: str, masks: str, num_images: int, *, central_square: bool = False) -> BenchmarkFamily:
    read = partial(_read_stills, parent=parent, images=images, masks=masks, central_square=central_square)
    return BenchmarkFamily(read=read, num_images=num_images, headline_protocol="images")


STILLS: dict[str, BenchmarkFamily] = {
    "cub": _stills("CUB_200_2011", "test_images", "test_segmentations", 1000, central_square=True),
    "duts": _stills("DUTS", "DUTS-TE/DUTS-TE-Image", "DUTS-TE/DUTS-TE-Mask", 5019),
    "ecssd": _stills("ECSSD", "images", "ground_truth_mask", 1000),
    "dut-omron": _stills("DUT_OMRON", "DUT-OMRON-image", "pixelwiseGT-new-PNG", 5168),
}
"""Folders as in GWM's released notebook; numbers of test images as in the published lists."""
