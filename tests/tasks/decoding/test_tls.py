"""No camera gets a password, or is believed, before its TLS certificate is verified."""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

import pytest

import gwm
from tasks.base.errors import FootageError, InputError
from tasks.decoding.feed_session import Feed
from tasks.decoding.tls import parse_certificates
from tasks.watch.sources import find_cameras
from tests.rtsp_server import PASSWORD, USER, RtspServer
from tests.tasks.decoding.test_feed import LIMITS, http_camera
from tests.tasks.support.passing_ball import frames, write, write_cameras
from tests.tasks.watch.test_live import wait_for

FOR_LOOPBACK = ("-addext", "subjectAltName=IP:127.0.0.1")


def issue(path: Path, name: str, *options: object) -> Path:
    """Write a key and its certificate, which is self-signed unless ``options`` name an authority."""
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout - -subj"
    path.write_bytes(
        subprocess.run([*command.split(), f"/CN={name}", *options], check=True, capture_output=True).stdout
    )
    return path


def serving(certificate: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    return context


def read_frames(url: str, trusted: Path | None = None) -> None:
    certificates = trusted and parse_certificates(trusted.read_text(), "test")
    with Feed(url, "test", LIMITS, max_side=800, interval=0.05, certificates=certificates) as feed:
        feed.open()
        assert all(feed.read(0.05) for _ in range(3))


def assert_refused(url: str, trusted: Path | None = None) -> None:
    with pytest.raises(FootageError, match=r"^forbidden: .*certificate is not trusted \(.+\).*--certificate"):
        read_frames(url, trusted)


@pytest.mark.slow
def test_a_server_with_an_untrusted_certificate_gets_no_request(tmp_path: Path, monkeypatch) -> None:
    authority = issue(tmp_path / "authority", "authority")
    forged = issue(tmp_path / "forged", "camera", *FOR_LOOPBACK)
    for_another_host = issue(tmp_path / "other", "other.example", "-CA", authority)
    monkeypatch.setenv("SSL_CERT_FILE", str(authority))
    for certificate in (forged, for_another_host):
        with http_camera() as (plain, _), http_camera(serving(certificate)) as (secure, requests):
            for url in (secure.replace("//", "//ann:dummy@") + "/live", f"{plain}/to/{secure}/live"):
                assert_refused(url)
                assert_refused(url, authority)
        assert requests == []


@pytest.mark.slow
def test_an_authority_is_trusted_if_the_system_or_the_camera_names_it(tmp_path: Path, monkeypatch) -> None:
    authority = issue(tmp_path / "authority", "authority")
    certificate = issue(tmp_path / "camera", "camera", "-CA", authority, *FOR_LOOPBACK)
    with http_camera() as (plain, _), http_camera(serving(certificate)) as (secure, _):
        urls = f"{secure}/live", f"{plain}/to/{secure}/live", f"{secure}/to/{secure}/live"
        for url in urls:
            read_frames(url, authority)
        monkeypatch.setenv("SSL_CERT_FILE", str(authority))
        for url in urls:
            read_frames(url)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["IP Camera", "127.0.0.1"])
def test_a_cameras_own_certificate_may_have_any_name(tmp_path: Path, name: str) -> None:
    own = issue(tmp_path / "own.pem", name)
    with http_camera(serving(own)) as (secure, _):
        read_frames(f"{secure}/live", own)
        assert_refused(f"{secure}/live", issue(tmp_path / "other", name))
        with pytest.raises(FootageError, match="not trusted"):
            next(gwm.watch(f"{secure}/live"))
        with pytest.raises(FootageError, match="refused the user name"):
            next(gwm.watch(f"{secure}/private", certificate=own))


@pytest.mark.slow
def test_rtsps_and_rtmps_are_verified(tmp_path: Path, monkeypatch) -> None:
    own = issue(tmp_path / "own", "camera", *FOR_LOOPBACK)
    ball = write(tmp_path / "ball.mp4", frames(2))
    with RtspServer(tmp_path, own) as server, server.camera("private", ball) as starts:
        urls = [
            f"rtsps://{USER}:{PASSWORD}@127.0.0.1:{server.tls_ports['rtsps']}/private",
            f"rtmps://127.0.0.1:{server.tls_ports['rtmps']}/private?user={USER}&pass={PASSWORD}",
        ]
        for url in urls:
            assert_refused(url)
            assert_refused(url, issue(tmp_path / "other", "camera", *FOR_LOOPBACK))
        wait_for(lambda: starts)
        for url in urls:
            read_frames(url, own)
        monkeypatch.setenv("SSL_CERT_FILE", str(own))
        for url in urls:
            read_frames(url)


def test_a_certificate_is_applied_or_refused(tmp_path: Path) -> None:
    own = issue(tmp_path / "gate.pem", "camera")
    file = tmp_path / "cameras.yaml"
    (camera,) = find_cameras([str(write_cameras(file, {"gate": "rtsps://gate/main"}, certificate="gate.pem"))])
    assert camera.certificates in own.read_text()
    assert "KEY" not in camera.certificates
    with pytest.raises(InputError, match=r"cameras\.yaml holds no valid certificate"):
        find_cameras(["rtsps://gate/main"], certificate=str(file))
    for source in ("rtsp://gate/main", "-", str(file)):
        with pytest.raises(InputError, match="--certificate applies only"):
            find_cameras([source], certificate=str(own))
