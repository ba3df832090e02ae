"""Weights by name, file and URI: downloaded once, whole, and only with the hash that is known of them."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit
from uuid import uuid4

import fsspec
import pytest
import torch
from timm import get_pretrained_cfg
from torchvision.models import ResNet50_Weights, Swin_T_Weights
from torchvision.models.optical_flow import Raft_Large_Weights, Raft_Small_Weights

from model.errors import WeightsError
from model.weights import save_state_dict
from tasks.weights.catalogue import NAMED_WEIGHTS, NamedWeights
from tasks.weights.fetch import cached_file, fetch_weights, imported_path
from tests.tasks.support.local_server import LocalServer, local_server

NOTHING_LISTENS = "http://127.0.0.1:9"

Register = Callable[..., NamedWeights]


@pytest.fixture
def server() -> Iterator[LocalServer]:
    with local_server() as running:
        yield running


@pytest.fixture
def content(tmp_path: Path) -> bytes:
    save_state_dict({"weight": torch.randn(300)}, tmp_path / "source.safetensors")
    return (tmp_path / "source.safetensors").read_bytes()


def digest_of(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


@pytest.fixture
def register(monkeypatch: pytest.MonkeyPatch) -> Register:
    """Register weights called ``tiny`` at an address."""

    def add(url: str, sha256: str | None = None, network: str = "resnet50") -> NamedWeights:
        entry = replace(NAMED_WEIGHTS["imagenet-resnet50"], url=url, sha256=sha256, network=network)
        monkeypatch.setitem(NAMED_WEIGHTS, "tiny", entry)
        return entry

    return add


@pytest.mark.parametrize("cached_revision", ["a" * 40, "b" * 40], ids=["pinned", "main"])
def test_the_hugging_face_cache_is_used_offline_and_its_hash_is_checked(
    register: Register, content: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cached_revision: str
) -> None:
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path / "hub"))
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
    register(f"hf://someone/tiny@{'a' * 40}/model.safetensors", digest_of(content))
    repository = tmp_path / "hub/models--someone--tiny"
    file = repository / "snapshots" / cached_revision / "model.safetensors"
    for path, data in ((file, content), (repository / "refs/main", b"b" * 40)):
        path.parent.mkdir(parents=True)
        path.write_bytes(data)
    assert fetch_weights("tiny", cache=tmp_path / "ours").path == cached_file("tiny", tmp_path / "ours") == file
    file.write_bytes(content[:-1])
    with pytest.raises(WeightsError, match="SHA-256"):
        fetch_weights("tiny", cache=tmp_path / "ours")


def test_addresses_and_hashes_are_those_that_torchvision_and_timm_publish() -> None:
    members = {
        **{f"raft-large-{member.name}": member for member in Raft_Large_Weights},
        **{f"raft-small-{member.name}": member for member in Raft_Small_Weights},
        "imagenet-resnet50": ResNet50_Weights.IMAGENET1K_V1,
        "imagenet-resnet50-v2": ResNet50_Weights.IMAGENET1K_V2,
        "imagenet-swin-t-torchvision": Swin_T_Weights.IMAGENET1K_V1,
    }
    for name, member in members.items():
        entry = NAMED_WEIGHTS[name.lower().replace("_", "-")]
        assert entry.url == member.url
        assert entry.sha256 is not None
        assert entry.sha256.startswith(Path(urlsplit(member.url).path).stem.rpartition("-")[2])
    for name, model in {
        "dino-vit-s8": "vit_small_patch8_224.dino",
        "dino-vit-b8": "vit_base_patch8_224.dino",
        "imagenet-swin-t": "swin_tiny_patch4_window7_224.ms_in1k",
    }.items():
        assert NAMED_WEIGHTS[name].url == get_pretrained_cfg(model).url
    assert get_pretrained_cfg("vit_base_patch8_224.dino").hf_hub_id in NAMED_WEIGHTS["dino-vit-b8-timm"].url


def test_a_name_is_downloaded_once_and_checked(
    server: LocalServer, content: bytes, register: Register, tmp_path: Path
) -> None:
    server.files["w.safetensors"] = content
    register(server.url("w.safetensors"), digest_of(content)[:8])
    progress: list[tuple[int, int | None]] = []
    first = fetch_weights("tiny", cache=tmp_path / "cache", on_bytes=lambda *step: progress.append(step))
    assert (first.sha256, first.network) == (digest_of(content), "resnet50")
    assert first.path.read_bytes() == content
    assert progress == [(len(content), len(content))]
    assert fetch_weights("tiny", digest_of(content).upper(), cache=tmp_path / "cache") == first
    assert server.asked == ["w.safetensors"]
    assert list((tmp_path / "cache").iterdir()) == [first.path]


@pytest.mark.parametrize(
    ("address", "reason"), [(None, "404"), (NOTHING_LISTENS, "refused|Errno"), ("nowhere://bucket", "no driver")]
)
def test_a_failed_download_says_where_to_put_the_file(
    server: LocalServer, register: Register, tmp_path: Path, address: str | None, reason: str
) -> None:
    url = f"{address or server.address}/w.pth"
    register(url, "0123abcd")
    where = re.escape(f"put it at {tmp_path / 'cache' / 'w.pth'}; its SHA-256 must begin with 0123abcd")
    with pytest.raises(WeightsError, match=f"can not download {re.escape(url)} .*({reason}).*{where}"):
        fetch_weights("tiny", cache=tmp_path / "cache")
    assert list((tmp_path / "cache").iterdir()) == []


def test_a_broken_or_wrong_download_leaves_nothing(
    server: LocalServer, content: bytes, register: Register, tmp_path: Path
) -> None:
    server.files |= {"w.safetensors": content, "page.pth": b"<!DOCTYPE html><title>Please log in</title>"}
    register(server.url("w.safetensors"), "0" * 8)
    with pytest.raises(WeightsError, match=r"failed verification: .*expected 00000000 \(published\).*put it"):
        fetch_weights("tiny", cache=tmp_path / "cache")
    server.broken_off.add("w.safetensors")
    register(server.url("w.safetensors"))
    with pytest.raises(WeightsError, match=f"the connection ended after {len(content) // 2} of {len(content)} bytes"):
        fetch_weights("tiny", cache=tmp_path / "cache")
    register(server.url("page.pth"))
    with pytest.raises(WeightsError, match=r"begins with b'<!DOCTYPE', expected a file of torch or safetensors"):
        fetch_weights("tiny", cache=tmp_path / "cache")
    assert list((tmp_path / "cache").iterdir()) == []


def test_a_file_put_there_by_hand_is_used_without_a_network(
    content: bytes, register: Register, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(tmp_path))
    register(f"{NOTHING_LISTENS}/w.safetensors", digest_of(content)[:8])
    assert cached_file("tiny") == tmp_path / "w.safetensors"
    cached_file("tiny").write_bytes(content)
    assert fetch_weights("tiny").sha256 == digest_of(content)
    cached_file("tiny").write_bytes(content[:-1])
    with pytest.raises(WeightsError, match=r"\(published\): the file is corrupt"):
        fetch_weights("tiny")


def test_files_and_imported_weights_are_used_where_they_are(
    content: bytes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "my weights.safetensors"
    path.write_bytes(content)
    monkeypatch.setenv("HOME", str(tmp_path))
    for given in (str(path), path.as_uri(), f"~/{path.name}"):
        assert fetch_weights(given, digest_of(content)).path == path
    with pytest.raises(WeightsError, match=r"\(asked for\): the file is corrupt"):
        fetch_weights(str(path), "0" * 64)
    imported_path("mine", tmp_path).parent.mkdir()
    imported_path("mine", tmp_path).write_bytes(content)
    assert fetch_weights("mine", cache=tmp_path).path == imported_path("mine", tmp_path)


@pytest.mark.parametrize("reference", ["dino-vit-x8", "no/such.pth", "~nobody-of-that-name/w.pth", "x" * 300, ""])
def test_unknown_references_list_the_names(reference: str) -> None:
    with pytest.raises(WeightsError, match=r"no weights .*expected a file, a URI .*raft-large-c-t-v1"):
        fetch_weights(reference)


@pytest.mark.parametrize("scheme", ["http", "memory"])
def test_a_uri_is_fetched_once_and_only_with_its_hash(
    server: LocalServer, content: bytes, tmp_path: Path, scheme: str
) -> None:
    uri = server.url("w.pth") if scheme == "http" else f"memory://{uuid4().hex}/w.pth"
    server.files["w.pth"] = content
    if scheme == "memory":
        with fsspec.open(uri, "wb") as target:
            target.write(content)
    with pytest.raises(WeightsError, match="need their SHA-256"):
        fetch_weights(uri, cache=tmp_path / "cache")
    with pytest.raises(WeightsError, match=r"failed verification: .*corrupt or a different one"):
        fetch_weights(uri, "0" * 64, cache=tmp_path / "cache")
    assert list((tmp_path / "cache").iterdir()) == []
    fetched = fetch_weights(uri, digest_of(content).upper(), cache=tmp_path / "cache")
    assert fetched.path.read_bytes() == content
    server.files.clear()
    if scheme == "memory":
        fsspec.filesystem("memory").rm(uri)
    assert fetch_weights(uri, digest_of(content), cache=tmp_path / "cache") == fetched
