"""Keeps the finished chunks of long clips during one run, so that a worker that was stopped loses only its last chunk.

The next worker reads them, writes their masks again, and segments the rest. The files are pickles in a shared folder,
so each is signed with a secret that exists only in the memory of the run.
"""

from __future__ import annotations

import hashlib
import hmac
import pickle
import secrets
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count

from model.video.predictor import VideoPredictor
from tasks.base.errors import StorageError
from tasks.base.settings import Settings
from tasks.prediction.clips import MAX_CHUNK_FRAMES, ClipChunk, ReadableClip, segment_chunks
from tasks.prediction.spec import PredictorSpec
from tasks.storage.location import Location, location

_FOLDER = ".chunks"
_ABANDONED_AFTER = timedelta(days=7)
_SIGNATURE_BYTES = 32


@dataclass(frozen=True)
class ChunkStore:
    """A folder that all workers of a run can reach."""

    uri: str
    secret: bytes = field(repr=False)

    def chunks(self, key: str, predictor: VideoPredictor, clip: ReadableClip) -> Generator[ClipChunk]:
        """Yield the chunks of the clip that ``key`` identifies, for ``predict_clip``: first the stored ones."""
        folder = location(self.uri) / hashlib.sha256(key.encode()).hexdigest()[:16]
        for num_stored in count():
            if (stored := self._read(folder / str(num_stored))) is None:
                break
            yield stored
        is_wanted = num_stored.__le__ if num_stored else None
        is_long = clip.num_frames is None or clip.num_frames > MAX_CHUNK_FRAMES
        with closing(segment_chunks(predictor, clip, is_wanted)) as rest:
            for number, chunk in enumerate(rest, num_stored):
                if is_long:
                    self._write(folder / str(number), chunk)
                yield chunk
        with suppress(StorageError):
            folder.delete()

    def _read(self, file: Location) -> ClipChunk | None:
        with suppress(StorageError):
            signed = file.read_bytes() if file.exists() else b""
            content = signed[_SIGNATURE_BYTES:]
            if hmac.compare_digest(signed[:_SIGNATURE_BYTES], self._signature(file, content)):
                return pickle.loads(content)
        return None

    def _write(self, file: Location, chunk: ClipChunk) -> None:
        content = pickle.dumps(chunk)
        with suppress(StorageError):  # the chunk would only be segmented again
            file.write_bytes(self._signature(file, content) + content)

    def _signature(self, file: Location, content: bytes) -> bytes:
        return hmac.digest(self.secret + file.uri.encode(), content, "sha256")


@contextmanager
def chunk_store(place: Location, spec: PredictorSpec, settings: Settings) -> Iterator[ChunkStore | None]:
    """Provide a store below ``place``, and delete it afterwards, with those of runs that were killed a week ago.

    Provides None where no worker yields, or where a chunk cannot be segmented without the earlier ones.
    """
    if not settings.ray_address or spec.adaptation or spec.preset.pipeline.is_causal:
        yield None
        return
    folder = place / _FOLDER / secrets.token_hex(8)
    try:
        yield ChunkStore(folder.uri, secrets.token_bytes(32))
    finally:
        with suppress(StorageError):
            folder.delete()
            if all(
                datetime.now(UTC) - file.modified() > _ABANDONED_AFTER for file in folder.parent.list(recursive=True)
            ):
                folder.parent.delete()
