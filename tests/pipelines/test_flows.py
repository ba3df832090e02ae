"""The flows, called as the command line calls them: a real Prefect server, two tiny rendered clips."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from prefect.client.orchestration import get_client
from prefect.client.schemas.filters import ArtifactFilter, ArtifactFilterKey
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.evaluate import evaluate_model
from pipelines.ingest import ingest_footage
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.segment import segment_footage
from pipelines.train import refine_model, train_gwm
from pipelines.training_steps import find_champion
from tasks.base.errors import ConfigError, ErrorBudgetError, InputError, ModelNotFoundError
from tasks.base.options import IngestPolicy
from tasks.dataset.catalog import open_dataset
from tasks.dataset.rejections import read_rejected
from tasks.experiment.config import available_presets, load_experiment
from tasks.promotion.ledger import promote, read_decisions
from tasks.review.session.open_clip import OpenClip
from tasks.storage.hashing import hash_bytes
from tests.pipelines.test_drift import events_about
from tests.tasks.support.two_squares import segmented, write_video

pytestmark = pytest.mark.usefixtures("prefect_server")

NUM_STEPS = 100
LEARNING = [
    "method.base_channels=8",
    "data.gaps=[1]",
    f"optimisation.num_steps={NUM_STEPS}",
    "optimisation.learning_rate=5e-3",
    "optimisation.warmup_steps=10",
    "optimisation.motion_mask_weight=1",
    "recording.log_every_steps=20",
    f"recording.checkpoint_every_steps={NUM_STEPS // 2}",
    f"recording.pictures_every_steps={NUM_STEPS}",
]
"""With these changes, the preset ``debug`` learns the two clips in seconds, without their ground truth."""
MIN_J = 0.55
"""Five seeds of that training score 0.65 to 0.69. An untrained or collapsed model scores 0.14."""


def artifacts(key: str) -> list[Any]:
    with get_client(sync_client=True) as client:
        return client.read_artifacts(artifact_filter=ArtifactFilter(key=ArtifactFilterKey(any_=[key])))


@pytest.fixture(scope="module")
def ingested(rendered: Path, tmp_path_factory: pytest.TempPathFactory) -> tuple[str, dict[str, Any]]:
    dataset = str(tmp_path_factory.mktemp("ingested") / "dataset")
    not_a_video = tmp_path_factory.mktemp("sources") / "notes.mp4"
    not_a_video.write_text("not a video")
    return dataset, ingest_footage(
        [str(rendered / "footage"), str(not_a_video)], dataset, policy=IngestPolicy(batch_videos=1)
    )


def test_ingest_publishes_and_reports_every_video(ingested: tuple[str, dict[str, Any]]) -> None:
    dataset, summary = ingested
    assert (summary["num_ingested"], summary["num_skipped"], summary["num_rejected"]) == (2, 0, 1)
    assert summary["version"] == open_dataset(dataset).version
    assert summary["num_frames"] == 12
    assert [video["status"] for video in summary["videos"]] == ["rejected", "ingested", "ingested"]
    assert "not_video" in summary["videos"][0]["explanation"]
    assert artifacts("ingest-videos")
    assert artifacts("ingest")


def test_ingesting_again_does_nothing_and_says_why(ingested: tuple[str, dict[str, Any]], rendered: Path) -> None:
    dataset, first = ingested
    again = ingest_footage([str(rendered / "footage")], dataset)
    assert (again["num_ingested"], again["num_skipped"]) == (0, 2)
    assert again["version"] == first["version"]
    assert {video["explanation"] for video in again["videos"]} == {"unchanged"}


def test_too_many_rejections_fail_the_flow_once_all_is_recorded(tmp_path: Path, rendered: Path) -> None:
    footage = tmp_path / "footage"
    dataset = str(tmp_path / "dataset")
    footage.mkdir()
    clip = sorted((rendered / "footage").glob("*.mp4"))[0]
    shutil.copy(clip, footage / "good.mp4")
    (footage / "bad.mp4").write_text("no video")
    with pytest.raises(ErrorBudgetError, match=r"1 of 2 sources rejected, 50\.0 %") as caught:
        ingest_footage([str(footage)], dataset, policy=IngestPolicy(max_rejected=49))
    assert (caught.value.summary["num_ingested"], caught.value.summary["num_rejected"]) == (1, 1)
    assert [video.clip for video in open_dataset(dataset).videos] == ["good"]
    assert [rejection.reason for rejection in read_rejected(dataset)] == ["not_video"]

    (footage / "good.mp4").rename(footage / "renamed.mp4")
    shutil.copy(sorted((rendered / "footage").glob("*.mp4"))[1], footage / "second.mp4")
    summary = ingest_footage([str(footage)], dataset, policy=IngestPolicy(retry=("not_video",)))
    assert (summary["num_ingested"], summary["num_renamed"], summary["num_rejected"]) == (1, 1, 1)
    assert [rejection.attempts for rejection in read_rejected(dataset)] == [2]

    (footage / "renamed.mp4").unlink()
    summary = ingest_footage([str(footage)], dataset, policy=IngestPolicy(prune=True))
    assert (summary["num_removed"], summary["num_skipped"]) == (1, 2)
    assert [video.clip for video in open_dataset(dataset).videos] == ["second"]


def test_only_the_first_ingest_without_options_mentions_excerpts(tmp_path: Path, caplog) -> None:
    video = str(write_video(tmp_path / "fox.mp4", 4))
    for _ in range(2):
        ingest_footage([video], str(tmp_path / "dataset"))
        assert caplog.text.count("--excerpts is enough") == 1


def test_a_schedule_may_find_nothing(tmp_path: Path) -> None:
    summary = ingest_footage([str(tmp_path)], str(tmp_path / "dataset"), allow_empty=True)
    assert (summary["version"], summary["num_ingested"]) == (None, 0)
    with pytest.raises(InputError, match="no footage found"):
        ingest_footage([str(tmp_path)], str(tmp_path / "dataset"))


def test_a_training_refuses_a_benchmark_before_it_begins(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="give both"):
        train_gwm(str(tmp_path / "no dataset"), benchmark="reviewed")


@pytest.mark.smoke
def test_a_model_is_trained_scored_and_used(
    ingested: tuple[str, dict[str, Any]], rendered: Path, tmp_path: Path
) -> None:
    trained = train_gwm(ingested[0], "debug", overrides=LEARNING, register_as="tiny")
    assert (trained["registered"], trained["steps"]) == ("models:/tiny/1", NUM_STEPS)
    assert trained["decision"].startswith("not promoted")  # this U-Net is behind the default pipeline
    assert [event["event"] for event in events_about("model.tiny")] == ["model.kept"]
    assert find_champion.fn("tiny") is None
    promote(trained["registered"], "to use it", load_settings())
    assert find_champion.fn("tiny") == "models:/tiny/1"

    scores = evaluate_model(
        "models:/tiny/1",
        "rendered",
        str(rendered),
        json_file=str(tmp_path / "scores.json"),
        report=str(tmp_path / "report"),
    )
    assert len(scores["sequences"]) == 2
    assert scores["headline"] > MIN_J
    label_free = [row for row in scores["averages"] if row["foreground"] == "label-free"]
    assert {row["labels used"] for row in label_free} == {"no"}
    assert {row["protocol"] for row in label_free} == {"gwm", "gwm-frames", "rcf", "davis"}
    assert (tmp_path / "scores.json").is_file()
    assert Path(scores["page"]).read_text().startswith("<!")
    assert scores["mlflow_run"] == trained["mlflow_run"]

    clip = sorted((rendered / "footage").glob("*.mp4"))[0]
    result = segment_footage([str(clip), str(rendered / "none.mp4")], "models:/tiny@champion", str(tmp_path / "masks"))
    assert [row["status"] for row in result["clips"]] == ["done", "rejected: not_found"]
    assert len(list((tmp_path / "masks" / clip.stem / "masks").glob("*.png"))) == 6
    assert segment_footage([str(tmp_path / "later")], out=str(tmp_path / "masks"), allow_empty=True)["clips"] == []
    assert artifacts("clips")
    assert artifacts("averages")

    mask = tmp_path / "masks" / clip.stem / "masks" / "00003.png"
    require_chain(mask, clip, ingested[0], trained["mlflow_run"])


@pytest.mark.smoke
def test_a_collapsed_model_scores_low_and_is_promoted_only_by_hand(
    ingested: tuple[str, dict[str, Any]], rendered: Path
) -> None:
    trained = train_gwm(ingested[0], "debug", register_as="collapsed")
    (decision,) = read_decisions("collapsed", load_settings())
    assert "100% of its masks are empty or full" in decision.reason  # after six steps
    assert trained["decision"] == f"not promoted: {decision.reason}. So models:/collapsed/1 has no alias"
    assert [event["event"] for event in events_about("model.collapsed")] == ["model.kept"]
    assert find_champion.fn("collapsed") is None
    promote(trained["registered"], "to score it", load_settings())
    assert evaluate_model("models:/collapsed@champion", "rendered", str(rendered))["headline"] < MIN_J / 2


def test_a_finished_training_is_scored_on_reviewed_clips_and_refined(
    ingested: tuple[str, dict[str, Any]], tmp_path: Path
) -> None:
    trained = train_gwm(ingested[0], "debug", register_as="coarse")
    reviewed = segmented([write_video(tmp_path / "fox.mp4", 4)], tmp_path / "reviewed")
    OpenClip(reviewed / "fox").clip.mark_reviewed(is_reviewed=True)
    again = train_gwm(ingested[0], "debug", benchmark="reviewed", root=str(reviewed))
    assert again["already_finished"]
    assert (list(again["scores"]["by_name"]), again["scores"]["mlflow_run"]) == (["fox"], trained["mlflow_run"])

    refined = refine_model(trained["registered"], ingested[0], register_as="refined")
    assert (refined["registered"], refined["steps"]) == ("models:/refined/1", 1)


def require_chain(mask: Path, footage: Path, dataset: str, run: str) -> None:
    """``gwm trace`` leads from a mask to all that it was made of."""
    told = CliRunner().invoke(app, ["trace", str(mask), "--json"])
    assert told.exit_code == 0, told.output
    chain = json.loads(told.output)
    links = {link["kind"]: link for link in chain["links"]}
    assert list(links) == ["mask", "footage", "model", "run", "dataset"]
    assert [link["problem"] for link in links.values()] == [None] * 5
    sha256 = hash_bytes(footage.read_bytes())
    assert (links["footage"]["name"], links["footage"]["facts"]["sha256"]) == (str(footage), sha256)
    assert (links["model"]["name"], links["model"]["facts"]["experiment"]) == ("models:/tiny/1", "debug")
    assert (links["run"]["name"], links["run"]["facts"]["registered as"]) == (run, "models:/tiny/1")
    assert links["dataset"]["name"] == f"{dataset} version {open_dataset(dataset).version}"
    assert links["dataset"]["facts"]["this footage itself"] == f"{dataset}/{footage.stem}"
    videos = {hash_bytes(video.read_bytes()): str(video) for video in footage.parent.glob("*.mp4")}
    assert {clip["video_id"]: clip["source"] for clip in chain["clips"]} == videos
    for clip in chain["clips"]:
        (shard,) = clip["shards"]
        assert set(pq.read_table(Path(dataset) / "frames" / shard)["video_id"].to_pylist()) == {clip["video_id"]}


def test_wrong_names_are_errors_before_any_work(ingested: tuple[str, dict[str, Any]], rendered: Path) -> None:
    with pytest.raises(ConfigError, match="no experiment 'dbug': expected one of"):
        train_gwm(ingested[0], "dbug")
    with pytest.raises(ConfigError, match="no such key"):
        train_gwm(ingested[0], "debug", overrides=["optimisation.steps=3"])
    with pytest.raises(ModelNotFoundError, match="models:/none@champion"):
        evaluate_model("models:/none@champion", "rendered", str(rendered))


def test_every_preset_is_valid() -> None:
    assert "debug" in available_presets(EXPERIMENTS)
    for name in available_presets(EXPERIMENTS):
        assert load_experiment(name, EXPERIMENTS).name == name
