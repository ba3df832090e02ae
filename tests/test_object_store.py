"""Every port of ``infra/object_store.py`` refuses callers without the secret, and web pages."""

from __future__ import annotations

import boto3
import httpx
import psutil
import pytest

from tests import s3_server


@pytest.mark.slow
def test_no_port_answers_without_the_secret_or_to_a_web_page(s3_store: s3_server.S3Server) -> None:
    ports = [each.laddr.port for each in psutil.Process(s3_store.pid).net_connections() if each.status == "LISTEN"]
    assert len(ports) == 4
    signed = boto3.client("s3", config=boto3.session.Config(signature_version="s3v4")).generate_presigned_url(
        "list_objects", {"Bucket": s3_server.BUCKET}
    )
    with httpx.Client(trust_env=False, timeout=120) as client:
        for port in ports:
            path = "v1" if port == s3_server.PORT else "disk/0"
            assert client.get(f"http://{s3_server.HOST}:{port}/{path}/AUTH_gwm/a/b").status_code in (401, 403)
        assert client.get(signed).status_code == 200
        assert client.get(signed, headers={"Origin": "https://other.example"}).status_code == 403
