"""What ``gwm doctor`` finds: on this machine, and where something is wrong."""

from __future__ import annotations

import socket
import time
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.runtime import doctor
from tasks.base.settings import Settings
from tasks.storage.location import Location, location
from tasks.weights.catalogue import DINOV2_WEIGHTS
from tasks.weights.fetch import cached_file
from tests.tasks.compute.test_devices import break_cuda_driver


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return Settings(home=tmp_path)


def broken(settings: Settings, *places: str) -> list[doctor.Finding]:
    return [found for found in doctor.examine(settings, places=places, offline=True) if found.status == "fail"]


def test_nothing_is_broken_where_the_tests_run(settings: Settings) -> None:
    findings = doctor.examine(settings, offline=True)
    assert [found for found in findings if found.status == "fail"] == []
    areas = {"python", "packages", "accelerators", "machine", "video", "weights", "storage", "databases", "ports"}
    assert {found.area for found in findings} == areas
    wanted = {found.name for found in findings if found.area == "weights"}
    assert wanted == {"dinov2-vit-s14", "sam2.1-hiera-tiny"}


def test_an_object_store_is_written_to_and_its_commits_are_tried(
    settings: Settings, s3_root: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    settings = settings.model_copy(update={"mlflow_artifacts_uri": f"{s3_root}/mlflow"})
    found = [found for found in doctor.examine(settings, places=(s3_root,), offline=True) if found.area == "storage"]
    assert [(each.name, each.status) for each in found] == [
        (name, "ok") for name in ("home", "runs", "given", "commits", "artifacts")
    ]
    assert location(s3_root).list() == ()

    def looks_too_early(place: Location, data: bytes) -> bool:
        was_there = place.exists()
        time.sleep(0.2)
        place.write_bytes(data)
        return not was_there

    monkeypatch.setattr(Location, "write_new", looks_too_early)
    (finding,) = broken(settings, s3_root)
    assert "this server loses commits" in finding.detail


def test_an_unusable_place_is_named(settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").write_text("in the way")
    (finding,) = broken(settings, str(tmp_path / "file"))
    assert (finding.area, "is not writable" in finding.detail) == ("storage", True)
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
    (finding,) = broken(settings, "s3://bucket/data")
    assert "AWS_ENDPOINT_URL" in finding.detail
    result = CliRunner().invoke(app, ["doctor", "--offline", "--place", str(tmp_path / "file")])
    assert result.exit_code == 1
    assert "1 broken" in result.output


@pytest.mark.parametrize(
    ("requirement", "status", "detail"),
    [
        ("numpy>=2", "ok", ""),
        ("numpy<1", "fail", "needs <1: run make setup"),
        ("no-such-package-at-all", "fail", "missing"),
    ],
)
def test_packages_are_compared_with_the_requirements(requirement: str, status: str, detail: str) -> None:
    finding = doctor._package(Requirement(requirement))
    assert finding.status == status
    assert detail in finding.detail


def test_only_missing_weights_are_looked_up_on_the_network(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    def check(*, offline: bool = False, **changes: str) -> list[str]:
        return [found.status for found in doctor._weights(settings.model_copy(update=changes), offline)]

    def unreachable(url: str, timeout: float) -> None:
        asked.append(url)
        raise ConnectionError

    asked: list[str] = []
    settings = settings.model_copy(update={"features": "auto", "weights_dir": None})
    monkeypatch.setattr(doctor, "get_hf_file_metadata", unreachable)
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(settings.home_path / "hub"))
    assert check(features="none") == ["ok", "ok"]
    assert check(offline=True) == ["warn", "warn"]
    file = cached_file(DINOV2_WEIGHTS, settings.weights_path)
    file.parent.mkdir()
    file.write_bytes(b"truncated")
    assert check(clicks="label-free") == ["fail", "ok"]
    assert not asked
    assert check() == ["fail", "warn"]
    assert ["sam2.1-hiera-tiny" in url for url in asked] == [True]


def test_an_old_driver_is_a_warning(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    break_cuda_driver(monkeypatch)
    (finding,) = doctor._accelerators(settings)
    assert (finding.status, "too old" in finding.detail) == ("warn", True)
    assert [found.status for found in doctor._accelerators(Settings(device="cuda"))] == ["fail"]
    monkeypatch.setattr("torch.cuda.device_count", lambda: pytest.fail("CUDA was queried"))
    assert [found.status for found in doctor._accelerators(Settings(device="cpu"))] == ["ok"]


def test_a_taken_port_is_a_warning(settings: Settings) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        finding = doctor._port(settings, "mlflow", listener.getsockname()[1])
    assert finding.status == "warn"
    assert "--mlflow-port" in finding.detail
