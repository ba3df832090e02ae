"""The corpus through the worker of the ingest: every input ends in its row or in its frames, and reaches nothing."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import av
import pytest

from tasks.base.errors import Rejection, printable
from tasks.base.limits import DecodeLimits
from tasks.dataset.rejections import read_rejected, record_rejected
from tasks.footage.files import storable
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.worker import IngestJob, IngestWorker
from tests.hostile.corpus import MAX_FRAMES, Case, make_corpus
from tests.hostile.watch import Watch
from tests.tasks.support.small_footage import RECIPE
from tests.video_files import write_video

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the proof that nothing is opened is Linux's")

LIMITS = DecodeLimits(max_frames=MAX_FRAMES, stall_seconds=240, cpu_seconds=60, wall_seconds=480, memory_mb=1024)


@dataclass(frozen=True, kw_only=True)
class Ingested:
    cases: list[Case]
    rejections: dict[str, Rejection]
    num_frames: dict[str, int]
    was_opened: bool
    was_connected: bool


@pytest.fixture(scope="module")
def watch(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watch]:
    folder = tmp_path_factory.mktemp("outside")
    write_video(folder / "canary.mp4")
    watching = Watch(folder)
    watching.folder = folder  # type: ignore[attr-defined]
    yield watching
    watching.close()


@pytest.fixture(scope="module")
def canary(watch: Watch) -> Path:
    return watch.folder / "canary.mp4"  # type: ignore[attr-defined,no-any-return]


@pytest.fixture(scope="module")
def ingested(tmp_path_factory: pytest.TempPathFactory, watch: Watch, canary: Path) -> Ingested:
    """Plan everything at once, and do it as an actor does."""
    base = tmp_path_factory.mktemp("hostile")
    root = base / "corpus"
    dataset = str(base / "dataset")
    root.mkdir()
    cases = make_corpus(root, canary, watch.port)
    watch.was_opened()  # by what was written
    plan = prepare_ingest([str(root), *(str(case.source) for case in cases if case.is_named)], dataset, RECIPE)
    rejections = {rejection.source: rejection for rejection in plan.rejections}
    num_frames = {}
    worker = IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE, limits=LIMITS))
    by_source = {str(case.source): case for case in cases}
    for video in plan.videos:
        assert video.action == "ingest", (video.source, video.explanation)
        case = by_source[video.source]
        if case.before_decoding is not None:
            case.before_decoding()
        done = worker.run(video)
        num_frames[video.source] = sum(shard.num_rows for shard in done.shards)
        if done.rejection is not None:
            rejections[video.source] = done.rejection
    was_opened = watch.was_opened()
    was_connected = watch.was_connected()
    record_rejected(dataset, list(rejections.values()))
    stored = {rejection.source: rejection for rejection in read_rejected(dataset)}
    assert {source: rejection.reason for source, rejection in stored.items()} == {
        source: rejection.reason for source, rejection in rejections.items()
    }
    return Ingested(
        cases=cases,
        rejections=rejections,
        num_frames=num_frames,
        was_opened=was_opened,
        was_connected=was_connected,
    )


@pytest.mark.slow
def test_every_input_ends_as_it_has_to(ingested: Ingested) -> None:
    got: dict[str, str | int | None] = {}
    for case in ingested.cases:
        source = str(case.source)
        rejection = ingested.rejections.get(storable(source))
        got[source] = rejection.reason if rejection else ingested.num_frames.get(source)
    assert got == {str(case.source): case.ends for case in ingested.cases}
    assert len(got) >= 40


@pytest.mark.slow
def test_no_rejection_is_an_internal_error_or_has_control_characters(ingested: Ingested) -> None:
    for rejection in ingested.rejections.values():
        assert rejection.reason not in ("internal", "crashed", "timeout"), rejection
        assert rejection.detail == printable(rejection.detail)


@pytest.mark.slow
def test_no_file_outside_was_opened_and_no_connection_made(ingested: Ingested, watch: Watch, canary: Path) -> None:
    assert not ingested.was_opened
    assert not ingested.was_connected
    # and the corpus is armed, and the watch awake: a demuxer that may guess, or is told, opens the canary
    concat = next(case.source for case in ingested.cases if case.source.name == "ffconcat.mp4")
    with av.open(str(concat), options={"safe": "0"}) as container:
        assert next(container.decode(video=0)).width == 64
    assert watch.was_opened()
    playlist = next(case.source for case in ingested.cases if case.source.name == "hls_http.mp4")
    before_2025 = {"allowed_extensions": "ALL", "extension_picky": "0", "protocol_whitelist": "file,http,tcp"}
    with pytest.raises(av.FFmpegError):
        av.open(str(playlist), format="hls", timeout=0.2, options=before_2025)
    assert watch.was_connected()
