"""File access by URI: on the local disk, on S3, or through any other fsspec driver.

Writes are atomic, and errors name the location and what to do about it.
"""

from tasks.storage._checks import prove_writable, require_atomic_create
from tasks.storage._downloads import OnBytes, download, partial_of, publish, require_weights_bytes
from tasks.storage._filesystems import fsspec_view, storage_options
from tasks.storage._hashing import hash_bytes, hash_file, read_digest
from tasks.storage._links import TEMPORARY_SUFFIX, commit_lock
from tasks.storage._location import PART_BYTES, Location, location
from tasks.storage._retries import is_folder_missing, is_transient, keep_transience, with_retries

__all__ = [
    "PART_BYTES",
    "TEMPORARY_SUFFIX",
    "Location",
    "OnBytes",
    "commit_lock",
    "download",
    "fsspec_view",
    "hash_bytes",
    "hash_file",
    "is_folder_missing",
    "is_transient",
    "keep_transience",
    "location",
    "partial_of",
    "prove_writable",
    "publish",
    "read_digest",
    "require_atomic_create",
    "require_weights_bytes",
    "storage_options",
    "with_retries",
]
