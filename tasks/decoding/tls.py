"""Verifies the TLS certificate of a camera before it gets a password or is believed.

FFmpeg verifies a connection itself where it can. Two kinds go through a tunnel on loopback instead:

- A camera with its own certificate. FFmpeg would check the name and the dates in it, which cameras rarely get right.
- ``rtmps``. To log in, FFmpeg connects again, without the options that make it verify.
"""

from __future__ import annotations

import re
import selectors
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from tempfile import NamedTemporaryFile
from typing import Any
from urllib.parse import urlsplit

from tasks.base.errors import FootageError, InputError

_TLS_PORTS = {"https": 443, "rtsps": 322, "rtmps": 443}
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----[\w\s+/=]+-----END CERTIFICATE-----", re.ASCII)
_SYSTEM_AUTHORITIES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/cert.pem", "/etc/ssl/cert.pem")
_TIMEOUT_SECONDS = 10.0
_CHUNK_BYTES = 1 << 16  # more than a TLS record, so that no decrypted byte waits unseen by the selector


@dataclass(frozen=True, kw_only=True)
class Route:
    """The URL and the options with which FFmpeg reaches a camera. ``failures`` collects those of the tunnel."""

    address: str
    options: dict[str, str]
    failures: list[FootageError] = field(default_factory=list)


def may_use_tls(address: str) -> bool:
    """Return whether a live source has TLS, or may be redirected to it."""
    return address.partition("://")[0] in ("http", *_TLS_PORTS)


def parse_certificates(text: str, name: str) -> str:
    """Return the certificates in PEM text, without any key beside them. Raises InputError."""
    certificates = "\n".join(_PEM.findall(text))
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates)
    except (ssl.SSLError, ValueError) as error:
        raise InputError(
            f"{name} holds no valid certificate: expected PEM, as `openssl s_client -connect HOST:PORT` prints it"
        ) from error
    return certificates


def untrusted(cause: str) -> FootageError:
    """Return the refusal of a camera's certificate."""
    return FootageError(
        "forbidden",
        f"the camera's TLS certificate is not trusted ({cause}); if it is the camera's own, save it as a PEM file and "
        "name that with --certificate, or with the key certificate in a YAML file",
    )


@contextmanager
def verified_route(url: str, certificates: str | None) -> Iterator[Route]:
    """Yield a route on which all TLS is verified. Connections that were made during the block outlast it.

    ``certificates`` are the camera's own or its authority's, as PEM. With None, the system's authorities count.
    """
    parts = urlsplit(url)
    options = {"tls_verify": "1"}
    with ExitStack() as stack:
        if certificates:
            file = stack.enter_context(NamedTemporaryFile("w", suffix=".pem"))
            print(certificates, file=file, flush=True)
            options["ca_file"] = file.name
        elif authorities := _system_authorities():
            options["ca_file"] = authorities
        if not (parts.scheme == "rtmps" or (certificates and parts.scheme in _TLS_PORTS)):
            yield Route(address=url, options=options)
            return
        tunnel = stack.enter_context(
            _Tunnel(parts.hostname or "", parts.port or _TLS_PORTS[parts.scheme], certificates)
        )
        threading.Thread(target=tunnel.serve_forever, args=(0.02,), name="tunnel", daemon=True).start()
        stack.callback(tunnel.shutdown)
        login, at, host = parts.netloc.rpartition("@")
        rest = url.partition(parts.netloc)[2]
        if parts.scheme == "https":
            options["headers"] = f"Host: {host}\r\n"
        elif parts.scheme == "rtmps":
            options["rtmp_tcurl"] = f"rtmps://{host}{parts.path.rpartition('/')[0] or rest}"
        address = f"{parts.scheme.removesuffix('s')}://{login}{at}127.0.0.1:{tunnel.server_address[1]}{rest}"
        yield Route(address=address, options=options, failures=tunnel.failures)


def _system_authorities() -> str | None:
    """The FFmpeg of PyAV's wheels would look only where Red Hat keeps them, and not at ``SSL_CERT_FILE``."""
    files = (ssl.get_default_verify_paths().cafile, *_SYSTEM_AUTHORITIES)
    return next((file for file in files if file and Path(file).is_file()), None)


class _Tunnel(ThreadingTCPServer):
    """Passes each connection on loopback to a camera, over verified TLS."""

    daemon_threads = True

    def __init__(self, host: str, port: int, certificates: str | None) -> None:
        super().__init__(("127.0.0.1", 0), BaseRequestHandler)
        self.failures: list[FootageError] = []
        self._camera = host, port
        self._certificates = certificates

    def finish_request(self, request: Any, client_address: Any) -> None:
        try:
            camera = self._connect()
        except ssl.SSLCertVerificationError as error:
            self.failures.append(untrusted(error.verify_message))
        except OSError as error:
            self.failures.append(FootageError("unavailable", error.strerror or str(error)))
        else:
            with camera, suppress(OSError):  # the decoder notices the end
                _relay(request, camera)

    def _connect(self) -> ssl.SSLSocket:
        """Accept exactly a named certificate, or one that an authority has issued for the camera's host name."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if not self._certificates:
            context.load_default_certs()
            if authorities := _system_authorities():
                context.load_verify_locations(authorities)
            return self._handshake(context)
        context.set_ciphers("HIGH:!aNULL")  # many cameras have none of the few that Python offers by default
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        camera = self._handshake(context)
        named = [ssl.PEM_cert_to_DER_cert(each) for each in _PEM.findall(self._certificates)]
        if camera.getpeercert(binary_form=True) in named:
            return camera
        camera.close()
        context.check_hostname = True  # also requires a valid chain
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        context.load_verify_locations(cadata=self._certificates)
        return self._handshake(context)

    def _handshake(self, context: ssl.SSLContext) -> ssl.SSLSocket:
        with socket.create_connection(self._camera, _TIMEOUT_SECONDS) as connection:
            return context.wrap_socket(connection, server_hostname=self._camera[0])


def _relay(decoder: socket.socket, camera: ssl.SSLSocket) -> None:
    """Copy bytes in both directions until one side closes."""
    with selectors.DefaultSelector() as selector:
        selector.register(decoder, selectors.EVENT_READ, (decoder, camera))
        selector.register(camera, selectors.EVENT_READ, (camera, decoder))
        while True:
            for key, _ in selector.select():
                source, target = key.data
                source.setblocking(False)
                try:
                    data = source.recv(_CHUNK_BYTES)
                except ssl.SSLWantReadError:  # part of a record, or one without data
                    continue
                if not data:
                    return
                target.settimeout(_TIMEOUT_SECONDS if target is camera else None)
                target.sendall(data)
