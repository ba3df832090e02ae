"""Catalogue of the pretrained weights that commands and presets accept by name.

An entry has a SHA-256 only if one is published: in the file name by torchvision and timm (the first eight digits), by
Git LFS on model hubs, or by several independent records of the same file.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import PurePosixPath
from urllib.parse import urlsplit


@dataclass(frozen=True)
class NamedWeights:
    """One downloadable weights file.

    Attributes:
        network: the architecture that the weights fit.
        what: description for ``gwm weights``.
        labels: the supervision used to train them, or ``none``.
        sha256: all 64 hex digits, or the first 8.
        saved_as: file name in the cache, if the name in the URL is not unique.
    """

    network: str
    what: str
    labels: str
    licence: str
    url: str
    sha256: str | None = None
    saved_as: str | None = None

    @property
    def file_name(self) -> str:
        """Name of the file in the cache."""
        return self.saved_as or PurePosixPath(urlsplit(self.url).path).name


def web_address(url: str) -> str:
    """Return the URL to open in a browser: fsspec's ``hf://`` URIs are converted, other URLs stay as they are."""
    on_hub = re.fullmatch(r"hf://([^@]+)@([^/]+)/(.+)", url)
    if on_hub is None:
        return url
    from huggingface_hub import hf_hub_url  # local: only downloads and their errors need it

    repository, revision, file = on_hub.groups()
    return hf_hub_url(repository, file, revision=revision)


_SYNTHETIC = "synthetic flow"
_MEASURED = "synthetic and measured flow"
_CLASSES = "image classes"
_TORCHVISION = "https://download.pytorch.org/models"
_TORCHVISION_LICENCE = "BSD-3-Clause (torchvision); of the training data: see https://github.com/pytorch/vision#readme"
_DINO_LICENCE = "Apache-2.0 (facebookresearch/dino)"
_DINOV2_LICENCE = "Apache-2.0 (facebookresearch/dinov2)"
_PWC_LICENCE = "CC BY-NC-SA 4.0 (NVlabs/PWC-Net)"
_ARFLOW = "https://github.com/lliuz/ARFlow/raw/master/checkpoints"
_TIMM = "https://github.com/rwightman/pytorch-image-models/releases/download"
_SWIN = "https://github.com/SwinTransformer/storage/releases/download"

# Names and hash prefixes are those of Raft_Large_Weights and Raft_Small_Weights in torchvision.models.optical_flow.
_RAFT = {
    "large-c-t-v1": ("22a6c225", "port of the authors' raft-things, trained on FlyingChairs and FlyingThings"),
    "large-c-t-v2": ("1bb1363a", "trained by torchvision on FlyingChairs and FlyingThings"),
    "large-c-t-skht-v1": ("0b8c9e55", "port of the authors' raft-sintel, fine-tuned on Things, KITTI, HD1K and Sintel"),
    "large-c-t-skht-v2": ("ff5fadd5", "trained by torchvision, fine-tuned on Things, KITTI, HD1K and Sintel"),
    "large-c-t-skht-k-v1": ("4a6a5039", "port of the authors' raft-kitti"),
    "large-c-t-skht-k-v2": ("b5c70766", "trained by torchvision, fine-tuned last on KITTI"),
    "small-c-t-v1": ("ad48884c", "port of the authors' raft-small, trained on FlyingChairs and FlyingThings"),
    "small-c-t-v2": ("01064c6d", "trained by torchvision on FlyingChairs and FlyingThings"),
}


def _raft(name: str, digits: str, what: str) -> NamedWeights:
    size, _, schedule = name.partition("-")
    url = f"{_TORCHVISION}/raft_{size}_{schedule.upper().replace('-', '_')}-{digits}.pth"
    labels = _MEASURED if "skht" in schedule else _SYNTHETIC
    return NamedWeights(f"raft-{size}", f"RAFT {size}, {what}", labels, _TORCHVISION_LICENCE, url, digits)


def _dino(size: str, folder: str) -> NamedWeights:
    url = f"https://dl.fbaipublicfiles.com/dino/{folder}/{folder}.pth"
    return NamedWeights(
        f"dino-vit-{size}8", f"DINO ViT-{size.upper()}/8, the authors' file", "none", _DINO_LICENCE, url
    )


def _from_hub(network: str, what: str, repository: str, revision: str, sha256: str) -> NamedWeights:
    url = f"hf://{repository}@{revision}/model.safetensors"
    saved_as = f"{PurePosixPath(repository).name}.safetensors"
    licence = _DINOV2_LICENCE if network.startswith("dinov2") else _DINO_LICENCE
    return NamedWeights(network, what, "none", licence, url, sha256, saved_as)


DINOV2_WEIGHTS = "dinov2-vit-s14"
"""Backbone of the objectness prior; the bundled head was trained on its features."""

SAM2_WEIGHTS = "sam2.1-hiera-tiny"
"""The promptable model that turns clicks into masks in ``gwm review``."""

NAMED_WEIGHTS: dict[str, NamedWeights] = {
    **{f"raft-{name}": _raft(name, digits, what) for name, (digits, what) in _RAFT.items()},
    # The authors ship this file in an archive; several projects recorded the same hash from the archive and this copy.
    "raft-things": NamedWeights(
        "raft-large",
        "RAFT large, the authors' checkpoint trained on FlyingChairs and FlyingThings; used by GWM",
        _SYNTHETIC,
        "code BSD-3-Clause; weights unknown, see https://github.com/princeton-vl/RAFT/issues/110",
        "https://github.com/sczhou/ProPainter/releases/download/v0.1.0/raft-things.pth",
        "fcfa4125d6418f4de95d84aec20a3c5f4e205101715a79f193243c186ac9a7e1",
    ),
    "dino-vit-s8": _dino("s", "dino_deitsmall8_pretrain"),  # addresses: hubconf.py of facebookresearch/dino
    "dino-vit-b8": _dino("b", "dino_vitbase8_pretrain"),
    "dino-vit-s8-timm": _from_hub(
        "dino-vit-s8",
        "DINO ViT-S/8, as timm distributes it: no pickle, published hash",
        "timm/vit_small_patch8_224.dino",
        "06cd8ed4b3fcef6305223df082ef8c19bc775704",
        "e1b79616ce6d1b8dc3cc0d5952b6d0958356a189122882493e665d28f20654a0",
    ),
    "dino-vit-b8-timm": _from_hub(
        "dino-vit-b8",
        "DINO ViT-B/8, as timm distributes it: no pickle, published hash",
        "timm/vit_base_patch8_224.dino",
        "57b4c6dac26b2cff845bfbed5bf37c9dd32ec496",
        "01be14b99784a4c0970a5703214513588daf27014e908ac7ea08967b7bd80f5f",
    ),
    "dinov2-vit-s14": _from_hub(
        "dinov2-vit-s14",
        "DINOv2 ViT-S/14, the authors' file: features of the default pipeline",
        "facebook/dinov2-small",
        "ed25f3a31f01632728cabb09d1542f84ab7b0056",
        "ae1e99fcefd534ed978cdeb8326f08030c96e28b7a81ffcbc98a857c84d14be1",
    ),
    "dinov2-vit-b14": _from_hub(
        "dinov2-vit-b14",
        "DINOv2 ViT-B/14, the authors' file: four times the size of ViT-S/14",
        "facebook/dinov2-base",
        "f9e44c814b77203eaa57a6bdbbd535f21ede1415",
        "d73036b56966966d07975d696bde331762f37297e2f095de8cea0040c3aa0841",
    ),
    SAM2_WEIGHTS: NamedWeights(
        SAM2_WEIGHTS,
        "SAM 2.1 tiny, the authors' file: used only for --sam2 and for clicks in gwm review",
        "masks",
        "Apache-2.0 (facebookresearch/sam2)",
        "hf://facebook/sam2.1-hiera-tiny@de431c4043854a71d8101e17995dfe596bf101a5/model.safetensors",
        "48c14467e5cf9e51870511feb72c89688e82dd74523142c0538b663e193ac2a7",
        "sam2.1-hiera-tiny.safetensors",
    ),
    "moby-swin-t": NamedWeights(  # GWM, table 1
        "swin-tiny",
        "Swin-T by MoBY, 300 epochs of self-supervision",
        "none",
        "MIT (SwinTransformer/Transformer-SSL)",
        f"{_SWIN}/v1.0.3/moby_swin_t_300ep_pretrained.pth",
    ),
    "imagenet-swin-t": NamedWeights(
        "swin-tiny",
        "Swin-T classifying ImageNet, the authors' file",
        _CLASSES,
        "MIT (microsoft/Swin-Transformer)",
        f"{_SWIN}/v1.0.0/swin_tiny_patch4_window7_224.pth",
        "9f71c168d837d1b99dd1dc29e14990a7a9e8bdc5f673d46b04fe36fe15590ad3",
    ),
    "imagenet-resnet50": NamedWeights(
        "resnet50",
        "ResNet-50 classifying ImageNet, torchvision's IMAGENET1K_V1",
        _CLASSES,
        _TORCHVISION_LICENCE,
        f"{_TORCHVISION}/resnet50-0676ba61.pth",
        "0676ba61b6795bbe1773cffd859882e5e297624d384b6993f7c9e683e722fb8a",
    ),
    # The authors' download link is dead. This file has a prefix of its hash in its name.
    "densecl-resnet50": NamedWeights(
        "resnet50",
        "ResNet-50 by DenseCL, 200 epochs of self-supervision, trained by MMSelfSup; for IMAS and RCF",
        "none",
        "Apache-2.0 (open-mmlab/mmselfsup)",
        "https://download.openmmlab.com/mmselfsup/densecl/densecl_resnet50_8xb32-coslr-200e_in1k_20220225-8c7808fe.pth",
        "8c7808fe",
    ),
    "imagenet-resnet50-v2": NamedWeights(
        "resnet50",
        "ResNet-50 classifying ImageNet, torchvision's IMAGENET1K_V2, which was trained for longer",
        _CLASSES,
        _TORCHVISION_LICENCE,
        f"{_TORCHVISION}/resnet50-11ad3fa6.pth",
        "11ad3fa6",
    ),
    "imagenet-resnet50-timm": NamedWeights(
        "resnet50",
        "ResNet-50 classifying ImageNet, timm's a1_in1k",
        _CLASSES,
        "Apache-2.0 (timm)",
        f"{_TIMM}/v0.1-rsb-weights/resnet50_a1_0-14fe96d1.pth",
        "14fe96d1",
    ),
    "imagenet-swin-t-torchvision": NamedWeights(
        "swin-tiny",
        "Swin-T classifying ImageNet, torchvision's IMAGENET1K_V1",
        _CLASSES,
        _TORCHVISION_LICENCE,
        f"{_TORCHVISION}/swin_t-704ceda3.pth",
        "704ceda3",
    ),
    # Optical flow of GWM's ablation. Its authors do not say which of these checkpoints they used.
    **{
        f"arflow-{dataset}": NamedWeights(
            "arflow",
            f"ARFlow (PWC-lite) trained on {folder} without labels",
            "none",
            "MIT (lliuz/ARFlow)",
            f"{_ARFLOW}/{folder}/pwclite_ar.tar",
            saved_as=f"arflow_{folder.lower()}_pwclite_ar.tar",
        )
        for dataset, folder in (("kitti", "KITTI15"), ("sintel", "Sintel"))
    },
    **{
        f"pwc-{dataset}": NamedWeights(
            "pwc", what, _SYNTHETIC, _PWC_LICENCE, f"https://github.com/NVlabs/PWC-Net/raw/master/PyTorch/{file}"
        )
        for dataset, what, file in (
            ("chairs", "PWC-Net, the authors' checkpoint before fine-tuning on Sintel", "pwc_net_chairs.pth.tar"),
            ("sintel", "PWC-Net, the authors' checkpoint fine-tuned on Sintel", "pwc_net.pth.tar"),
        )
    },
}
"""Weights by the name that commands, presets and ``fetch_weights`` take."""


def names_for(networks: tuple[str, ...]) -> list[str]:
    """Return the names of weights for one of ``networks``; all names when none is given."""
    return [name for name, weights in NAMED_WEIGHTS.items() if not networks or weights.network in networks]
