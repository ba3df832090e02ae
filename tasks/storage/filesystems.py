"""Configures each storage library for a URI: a pyarrow file system, an fsspec one, and deltalake's options.

S3 means Amazon S3 and every compatible server (Ceph, MinIO, Swift), selected by ``AWS_ENDPOINT_URL`` and
``AWS_REGION`` (``tasks/base/settings.py``). Each library finds the credentials in the environment by itself. This code
never reads them, so they can not leak into a URI, log, table, pickle or error message.

Before a process first uses a bucket, it sends one probe request with a timeout of 10 seconds, so that a wrong setting
is reported at once and by name. Later requests are retried for about half a minute, to survive a server restart.
"""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import fsspec
import pyarrow.fs as pafs

from tasks.base.credentials import SECRET_URIS, is_concealed, reveal
from tasks.base.errors import StorageError, TransientStorageError
from tasks.base.settings import S3Setting, prepare_process, s3_setting
from tasks.storage.links import LOCKED_TABLE
from tasks.storage.retries import error_code, is_transient

_CONNECT_SECONDS = 5.0
_READ_SECONDS = 60.0
_PROBE_SECONDS = 10.0
_ATTEMPTS = 6  # pyarrow and botocore double the pause after each attempt: half a minute in all
_CREDENTIALS = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
_OTHER_CLOUDS = {"gs", "gcs", "az", "abfs", "abfss", "adl"}
_ADVICE_BY_CODE = {
    "NoSuchBucket": "there is no such bucket; create it, or correct the URI",
    "InvalidBucketName": "that is not a valid bucket name; correct the URI",
    "InvalidAccessKeyId": f"the server does not know the access key; check {_CREDENTIALS}",
    "SignatureDoesNotMatch": f"the secret key does not belong to the access key; check {_CREDENTIALS}",
    "ExpiredToken": "the credentials have expired; get new ones",
    "AuthorizationHeaderMalformed": "the server is in another region; set AWS_REGION",
    "PermanentRedirect": "the bucket is in another region; set AWS_REGION",
    "RequestTimeTooSkewed": "the clock of this machine is wrong",
}
"""Error codes of S3 (Amazon S3 API Reference, Error Responses) and what to do about them."""


def scheme_of(uri: str) -> str:
    """Lower-case scheme of a URI; ``file`` for a plain path."""
    head, separator, _ = uri.partition("://")
    if uri.startswith("file:"):
        return "file"
    return head.lower() if separator and "/" not in head else "file"


def arrow_view(uri: str) -> tuple[pafs.FileSystem, str]:
    """The pyarrow file system of ``uri`` and the path in it, such as ``bucket/key``; raises StorageError."""
    scheme = scheme_of(uri)
    if scheme == "file":
        return pafs.LocalFileSystem(), uri
    if scheme == "s3":
        _require_bucket(uri)
        return _arrow_s3(s3_setting(), _ATTEMPTS, _READ_SECONDS), uri.partition("://")[2]
    filesystem, path = fsspec_view(uri)
    return pafs.PyFileSystem(pafs.FSSpecHandler(filesystem)), path


def fsspec_view(uri: str | Path) -> tuple[fsspec.AbstractFileSystem, str]:
    """The fsspec file system of ``uri`` and the path in it.

    The path has the secrets of a concealed URI: use it only to access the file.

    Raises StorageError when the scheme is unknown, its driver is not installed, or the bucket is unreachable.
    """
    text = with_secrets(str(uri))
    arguments = {}
    if scheme_of(text) == "s3":
        _require_bucket(text)
        setting = s3_setting()
        arguments = {
            "client_kwargs": {"endpoint_url": setting.endpoint, "region_name": setting.region},
            "config_kwargs": _botocore_config(_ATTEMPTS, _READ_SECONDS),
            "use_listings_cache": False,  # a long-lived process must see what others wrote
        }
    elif scheme_of(text) in _OTHER_CLOUDS:  # with a driver that the user has installed
        arguments = {"use_listings_cache": False}
    try:
        filesystem, path = fsspec.url_to_fs(text, **arguments)
    except (ValueError, ImportError) as error:
        known = "a path, file://, s3:// or https://"
        if scheme_of(text) in _OTHER_CLOUDS:
            raise StorageError(
                f"{uri}: Google Cloud Storage and Azure are not supported, and no driver for them is installed; "
                f"expected {known}: copy the files to a disk or an S3 server"
            ) from error
        raise StorageError(f"{text}: no driver for this URI ({error}); expected {known}") from error
    return filesystem, str(path)


def with_secrets(uri: str) -> str:
    """Reveal a URI in order to open it; raises StorageError if this process does not know its secrets."""
    if is_concealed(complete := reveal(uri)):
        raise StorageError(f"the secret of {uri} is not stored: set {SECRET_URIS} to the complete URI")
    return complete


def storage_options(uri: str | Path) -> dict[str, str]:
    """Options that deltalake needs to reach ``uri``; never credentials."""
    if scheme_of(str(uri)) != "s3":
        return {"allow_unsafe_rename": "true"} if LOCKED_TABLE.get() == str(uri) else {}
    _require_bucket(str(uri))
    setting = s3_setting()
    options = {"aws_conditional_put": "etag"}  # concurrent commits are safe without a lock table
    if setting.endpoint:
        options["AWS_ENDPOINT_URL"] = setting.endpoint
        options["AWS_ALLOW_HTTP"] = str(setting.endpoint.startswith("http://")).lower()
    if setting.region:
        options["AWS_REGION"] = setting.region
    return options


def _require_bucket(uri: str) -> None:
    """Raise a StorageError that says what is wrong unless the bucket is reachable."""
    prepare_process()  # the libraries read the environment when they make a client
    _probe_bucket(s3_setting(), uri.partition("://")[2].partition("/")[0])


@lru_cache(maxsize=64)  # exceptions are not cached, so a failed probe is repeated
def _probe_bucket(setting: S3Setting, bucket: str) -> None:
    if "@" in bucket or "?" in bucket:
        raise StorageError(f"s3://{bucket} is not a bucket: expected s3://bucket/folder, and {_CREDENTIALS}")
    if not bucket:
        raise StorageError("s3:// without a bucket: expected a URI such as s3://bucket/folder")
    try:
        if _arrow_s3(setting, 1, _PROBE_SECONDS).get_file_info(bucket).type == pafs.FileType.Directory:
            return
    except OSError:
        pass  # a failed HEAD request has no error code, but a listing does
    if error := _listing_error(setting, bucket):
        kind = TransientStorageError if is_transient(error) else StorageError
        raise kind(f"can not use s3://{bucket} at {setting.place}: {_advice(error)}") from error


def _listing_error(setting: S3Setting, bucket: str) -> Exception | None:
    """List one key of the bucket and return the error; None if it succeeds, or if only listing is forbidden."""
    from boto3.session import Session  # a slow import that is needed only after a failure
    from botocore.config import Config
    from botocore.exceptions import BotoCoreError, ClientError

    try:
        config = Config(**_botocore_config(1, _PROBE_SECONDS))
        client = Session().client("s3", endpoint_url=setting.endpoint, region_name=setting.region, config=config)
        client.list_objects_v2(Bucket=bucket, MaxKeys=1)
    except (BotoCoreError, ClientError, ValueError) as error:
        # the credentials may be limited to one prefix, which the real request will show
        return None if error_code(error) == "AccessDenied" else error
    return None


def _advice(error: Exception) -> str:
    """Say what is wrong, and what to do about it."""
    if type(error).__name__ == "NoCredentialsError":
        return f"no credentials; set {_CREDENTIALS} in the environment"
    code = error_code(error)
    if code is None:
        return f"no answer ({type(error).__name__}); is the server running, and AWS_ENDPOINT_URL its address?"
    return _ADVICE_BY_CODE.get(code, f"the server refuses ({code}); check AWS_ENDPOINT_URL, AWS_REGION, {_CREDENTIALS}")


def _botocore_config(attempts: int, read_seconds: float) -> dict[str, Any]:
    return {
        "connect_timeout": _CONNECT_SECONDS,
        "read_timeout": read_seconds,
        "retries": {"total_max_attempts": attempts, "mode": "standard"},
    }


@lru_cache(maxsize=8)
def _arrow_s3(setting: S3Setting, attempts: int, read_seconds: float) -> pafs.S3FileSystem:
    parts = urlsplit(setting.endpoint or "https:")
    return pafs.S3FileSystem(
        endpoint_override=parts.netloc + parts.path or None,
        scheme=parts.scheme,
        region=setting.region,
        allow_delayed_open=True,  # a small file is one request, not a multipart upload
        connect_timeout=_CONNECT_SECONDS,
        request_timeout=read_seconds,
        retry_strategy=pafs.AwsStandardS3RetryStrategy(max_attempts=attempts),
    )
