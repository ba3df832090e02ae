from __future__ import annotations

from pathlib import Path

import pytest

from pipelines.commands.cost import plan_lines, plan_totals
from tasks.base.errors import FootageError, Rejection
from tasks.dataset.catalog import dataset_exists, open_dataset
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.decoding.channel import VideoInfo
from tasks.ingest.cost import (
    MAX_SAMPLES,
    MIN_SAMPLES,
    SAMPLE_FRAMES,
    CostSample,
    ExpectedSize,
    Range,
    SampleWorker,
    by_kind,
    choose_samples,
    estimate_cost,
    read_headers,
    rows_of,
    sampled_cost,
)
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.plan import IngestPlan, PlannedVideo
from tasks.ingest.worker import IngestJob
from tests.tasks.ingest.test_ingest_plan import stored_video, wanted_video
from tests.tasks.support.small_footage import HEIGHT, IN_THIS_PROCESS, RECIPE, WIDTH, write_clip


def _planned(*names: str) -> list[PlannedVideo]:
    return [
        PlannedVideo(wanted=wanted_video(name, name), action="ingest", reason="new", explanation="new")
        for name in names
    ]


def _info(**known: float | None) -> VideoInfo:
    values = {"num_frames": 100, "frame_rate": 25.0, "duration_seconds": 4.0, **known}
    return VideoInfo(width=640, height=480, **values)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("known", "recipe", "num_frames", "seconds"),
    [
        ({}, {}, 100, 4.0),
        ({"num_frames": None}, {}, 100, 4.0),
        ({}, {"fps": 5}, 20, 4.0),
        ({}, {"fps": 60}, 100, 4.0),  # nothing is made up
        ({"num_frames": None, "frame_rate": None}, {"fps": 5}, 20, 4.0),
        ({"num_frames": None, "duration_seconds": None}, {}, None, None),
    ],
)
def test_a_header_promises_rows(
    known: dict[str, float | None], recipe: dict[str, float], num_frames: int | None, seconds: float | None
) -> None:
    footage = rows_of(_info(**known), Recipe(schema_version=SCHEMA_VERSION, max_side=320, **recipe))
    assert footage == ExpectedSize(num_frames=num_frames, num_pixels=320 * 240, seconds=seconds)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "expected"), [(0, 0), (1, 1), (2, 2), (50, MIN_SAMPLES), (500, 5), (100_000, MAX_SAMPLES)]
)
def test_about_one_percent_is_sampled(number: int, expected: int) -> None:
    videos = _planned(*(str(index) for index in range(number)))
    footage = {video.source: ExpectedSize(num_frames=10, num_pixels=100) for video in videos}
    chosen = choose_samples(videos, footage)
    assert len(set(chosen)) == len(chosen) == expected


def test_kinds_of_work_are_counted_apart_and_the_range_is_that_of_the_samples() -> None:
    new = _planned("cheap", "dear")
    copied = _planned("copied")
    footage = {video.source: ExpectedSize(num_frames=10, num_pixels=100) for video in (*new, *copied)}
    samples = {
        "/f/cheap.mp4": CostSample(num_frames=5, num_pixels=100, seconds=1, num_bytes=50),
        "/f/dear.mp4": CostSample(num_frames=5, num_pixels=100, seconds=3, num_bytes=250),
        "/f/copied.mp4": CostSample(num_frames=4, num_pixels=100, seconds=0.1, num_bytes=100),
    }

    def measure(chosen: object, results: dict[str, CostSample | str]) -> int:
        results.update(samples)
        return 2

    cost = sampled_cost([new, copied], footage, measure)
    assert cost.worker_seconds == Range(low=21, expected=41, high=61)
    assert cost.stored_bytes == Range(low=2000, expected=4000, high=6000)
    assert (cost.num_sampled_frames, cost.num_unknown) == (14, 0)
    samples["/f/copied.mp4"] = "corrupt"
    alone = sampled_cost([new, copied], footage, measure)
    assert alone.problems == ("/f/copied.mp4: corrupt",)
    assert (alone.worker_seconds.expected, alone.num_unknown) == (40, 1)


def test_a_sample_is_bounded_and_leaves_nothing_behind(tmp_path: Path) -> None:
    write_clip(tmp_path / "clip", SAMPLE_FRAMES + 6, 0)
    dataset = str(tmp_path / "dataset")
    (video,) = prepare_ingest([str(tmp_path / "clip")], dataset, RECIPE, read_only=True).videos
    sample = SampleWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video)
    assert sample.num_frames == SAMPLE_FRAMES
    assert sample.num_pixels == (SAMPLE_FRAMES - 1) * HEIGHT * WIDTH
    assert min(sample.seconds, sample.num_bytes) > 0
    assert not Path(dataset).exists()
    (tmp_path / "clip" / "00003.png").write_bytes(b"no picture")
    with pytest.raises(FootageError):
        SampleWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video)


@pytest.mark.slow
def test_a_plan_predicts_the_ingest(tmp_path: Path) -> None:
    for index, length in enumerate((12, 8)):
        write_clip(tmp_path / "footage" / f"clip{index}", length, index)
    (tmp_path / "text.mp4").write_text("this is no video")
    sources = [str(tmp_path / "footage"), str(tmp_path / "text.mp4")]
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest(sources, dataset, RECIPE, read_only=True)
    footage = read_headers(plan.to_ingest, RECIPE)

    lines = {line.clip: line for line in plan_lines(plan, footage, ())}
    (total,) = plan_totals(tuple(lines.values()))
    cost = estimate_cost(plan, dataset, footage, IN_THIS_PROCESS)

    assert not dataset_exists(dataset)
    assert lines["text"].why.startswith("new; will be rejected: not_video")
    size = sum(path.stat().st_size for path in tmp_path.rglob("*.*"))
    assert (total["what"], total["num_videos"], total["num_bytes"], total["num_frames"]) == ("new", 3, size, 20)
    assert (total["num_unknown"], round(total["minutes"] * 60 * 24)) == (1, 20)  # a folder counts as 24 frames a second
    run_ingest(plan, dataset, IN_THIS_PROCESS)
    stored = open_dataset(dataset)
    assert stored.num_frames == total["num_frames"]
    assert cost is not None
    assert (cost.num_samples, cost.num_sampled_frames, cost.num_unknown, cost.num_workers) == (2, 20, 1, 1)
    assert cost.stored_bytes.low <= cost.stored_bytes.expected <= cost.stored_bytes.high
    assert (
        0.3 < cost.stored_bytes.expected / stored.num_bytes < 1
    )  # Parquet's own bytes, many for tiny frames, are missing


def test_gone_and_unreadable_videos_have_lines() -> None:
    rejection = Rejection(source="/f/x", stage="hash", reason="not_found", detail="no")
    plan = IngestPlan(recipe=RECIPE, videos=(), gone=(stored_video("g", "G"),), rejections=(rejection,))
    assert [(line.what, line.why) for line in plan_lines(plan, {}, ())] == [
        ("gone", "gone from source: kept; --prune removes it"),
        ("can not be read", "not_found: no"),
    ]
    assert by_kind(plan) == {}
