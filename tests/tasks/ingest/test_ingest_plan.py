"""The plan of an ingest as tables. ``a:A`` is a file /f/a.mp4 with the bytes A; ``*`` marks rows of an old recipe."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from tasks.base.errors import RejectionReason
from tasks.base.options import IngestPolicy
from tasks.dataset.recipe import Recipe
from tasks.dataset.rejections import RecordedRejection
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.snapshot import StoredShard, StoredVideo
from tasks.footage.search import FootageItem
from tasks.ingest.plan import IngestPlan, WantedVideo, plan_ingest

RECIPE = Recipe(schema_version=SCHEMA_VERSION)
OLD_RECIPE = Recipe(schema_version=SCHEMA_VERSION, fps=12, gaps=(1, -1))


def wanted_video(name: str, video_id: str) -> WantedVideo:
    return WantedVideo(item=FootageItem(uri=f"/f/{name}.mp4", clip=name, kind="video"), video_id=video_id)


def stored_video(name: str, video_id: str) -> StoredVideo:
    recipe = OLD_RECIPE if video_id.endswith("*") else RECIPE
    return StoredVideo(
        video_id=video_id.rstrip("*"),
        recipe_hash=recipe.hash(),
        recipe=recipe,
        clip=name,
        source=f"/f/{name}.mp4",
        width=8,
        height=8,
        shards=(StoredShard(path=f"{video_id}.parquet", num_bytes=1, num_rows=2, first_frame=0),),
    )


def planned(wanted: str, present: str = "", *, missing: str = "", **options: Any) -> IngestPlan:
    return plan_ingest(
        [wanted_video(*video.split(":")) for video in wanted.split()],
        [stored_video(*video.split(":")) for video in present.split()],
        options.pop("rejected", []),
        RECIPE,
        missing={f"/f/{name}.mp4" for name in missing.split()},
        **options,
    )


@pytest.mark.parametrize(
    ("wanted", "present", "missing", "reason", "explanation", "replaced"),
    [
        ("a:A", "b:B", "", "new", "new", ""),
        ("a:A", "a:A", "", "unchanged", "unchanged", ""),
        ("new:A", "old:A", "old", "renamed", "renamed: was /f/old.mp4", "A"),
        ("copy:A", "old:A", "", "copy", "copy: the dataset has the same bytes from /f/old.mp4", ""),
        ("a:A2", "a:A b:B", "", "bytes_changed", "bytes changed", "A"),
        ("a:A", "a:A*", "", "recipe_changed", "recipe changed: fps, gaps", "A"),
    ],
)
def test_every_reason(wanted: str, present: str, missing: str, reason: str, explanation: str, replaced: str) -> None:
    (video,) = planned(wanted, present, missing=missing).videos
    assert (video.reason, video.explanation) == (reason, explanation)
    assert video.action == ("skip" if reason in ("unchanged", "copy") else "ingest")
    assert "".join(stored.video_id for stored in video.replaces) == replaced
    assert video.clip == wanted.partition(":")[0]


@pytest.mark.parametrize(
    ("wanted", "present", "reasons"),
    [
        ("a:A copy:A", "", "new duplicate"),
        ("copy:A old:A", "old:A", "copy unchanged"),
        ("copy:A old:A", "old:A*", "copy recipe_changed"),
        ("a:B b:A", "a:A b:B", "renamed renamed"),  # swapped names
        ("b:A c:B a:C", "a:A b:B c:C", "renamed renamed renamed"),
        ("a:NEW moved:A", "a:A", "bytes_changed renamed"),
    ],
)
def test_videos_that_depend_on_each_other(wanted: str, present: str, reasons: str) -> None:
    plan = planned(wanted, present)
    assert [video.reason for video in plan.videos] == reasons.split()
    replaced = [stored.video_id for video in plan.videos for stored in video.replaces]
    assert len(replaced) == len(set(replaced))


def test_only_videos_whose_bytes_are_nowhere_are_gone() -> None:
    plan = planned("a:A new:M", "a:A gone:G old:M", missing="gone old")
    assert [video.clip for video in plan.gone] == ["gone"]
    assert [video.clip for video in plan.to_ingest] == ["new"]


def rejection(reason: RejectionReason, attempts: int = 1, video_id: str = "A", **changes: Any) -> RecordedRejection:
    now = datetime(2026, 1, 1, tzinfo=UTC)
    values = {"source": "/f/a.mp4", "stage": "ingest", "detail": "", "recipe_hash": RECIPE.hash(), **changes}
    return RecordedRejection(
        reason=reason, attempts=attempts, video_id=video_id, first_seen=now, last_seen=now, **values
    )


@pytest.mark.parametrize(
    ("reason", "attempts", "policy", "explanation"),
    [
        ("corrupt", 2, {}, "rejected before: corrupt, 2 attempts"),
        ("crashed", 1, {}, "tried again after crashed, 1 attempt"),
        ("timeout", 3, {}, "rejected before: timeout, 3 attempts"),
        ("timeout", 3, {"max_attempts": 4}, "tried again after timeout, 3 attempts"),
        ("unavailable", 99, {}, "tried again after unavailable, 99 attempts"),
        ("not_found", 99, {}, "tried again after not_found, 99 attempts"),  # it is there: else it had no plan
        ("corrupt", 9, {"retry": ("corrupt",)}, "tried again after corrupt, 9 attempts"),
        ("corrupt", 9, {"retry": ("crashed",)}, "rejected before: corrupt, 9 attempts"),
        ("too_short", 9, {"retry": ("all",)}, "tried again after too_short, 9 attempts"),
    ],
)
def test_rejections_that_may_pass_and_wanted_ones_are_tried_again(
    reason: RejectionReason, attempts: int, policy: dict[str, Any], explanation: str
) -> None:
    (video,) = planned("a:A", rejected=[rejection(reason, attempts)], policy=IngestPolicy(**policy)).videos
    assert video.explanation == explanation
    assert video.action == ("ingest" if "tried again" in explanation else "skip")


def test_a_video_that_was_rejected_for_a_change_of_resolution_is_tried_again() -> None:
    video = rejection("mixed_sizes", detail="a.mp4 changes from 320x180 to 256x144 at 0.33 s")
    folder = rejection("mixed_sizes", detail="3.png is 96x60, frames before it are 96x72; expected equal sizes")
    assert [planned("a:A", rejected=[each]).videos[0].action for each in (video, folder)] == ["ingest", "skip"]


def test_only_the_newest_rejection_of_the_same_bytes_and_recipe_counts() -> None:
    others = [rejection("corrupt", recipe_hash=OLD_RECIPE.hash()), rejection("corrupt", video_id="B")]
    assert planned("a:A", rejected=others).videos[0].reason == "new"
    newest_first = [rejection("corrupt"), rejection("crashed")]
    assert planned("a:A", rejected=newest_first).videos[0].reason == "rejected_before"
    assert planned("a:A", "a:A", rejected=newest_first).videos[0].reason == "unchanged"
    (video,) = planned("a:A", "a:A*", rejected=newest_first[1:]).videos
    assert (video.reason, len(video.replaces)) == ("tried_again", 1)
