"""Benchmarks of still images with a mask each, in the layouts that GWM's released code reads.

Images and masks are in two folders, with or without subfolders, and are paired in sorted order.
"""

from __future__ import annotations

from functools import partial

from tasks.base.errors import DatasetError
from tasks.base.text import plural
from tasks.decoding.annotations import decode_annotation
from tasks.evaluation.benchmarks.files import is_folder, require_folder, shortened, stem
from tasks.evaluation.benchmarks.types import BenchmarkFamily, BenchmarkSequence, MaskFiles
from tasks.footage.files import base_name, list_folder
from tasks.footage.search import FootageItem


def _read(root: str, *, parent: str, images: str, masks: str, central_square: bool) -> dict[str, BenchmarkSequence]:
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


def _family(parent: str, images: str, masks: str, num_images: int, *, central_square: bool = False) -> BenchmarkFamily:
    read = partial(_read, parent=parent, images=images, masks=masks, central_square=central_square)
    return BenchmarkFamily(read=read, num_images=num_images, headline_protocol="images")


STILLS: dict[str, BenchmarkFamily] = {
    "cub": _family("CUB_200_2011", "test_images", "test_segmentations", 1000, central_square=True),
    "duts": _family("DUTS", "DUTS-TE/DUTS-TE-Image", "DUTS-TE/DUTS-TE-Mask", 5019),
    "ecssd": _family("ECSSD", "images", "ground_truth_mask", 1000),
    "dut-omron": _family("DUT_OMRON", "DUT-OMRON-image", "pixelwiseGT-new-PNG", 5168),
}
"""Folders as in GWM's released notebook; numbers of test images as in the published lists."""
