"""Retraining: when it trains, which model it starts from, and when it moves the alias."""

from __future__ import annotations

import time
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID

import pytest
from prefect.blocks.notifications import CustomWebhookNotificationBlock
from prefect.testing.cli import invoke_and_assert

from pipelines import retrain
from pipelines.resolve import Retraining, TrainingRequest, resolve, training_id_prefix
from pipelines.retrain import check_request, retrain_on_new_footage
from pipelines.runtime.environment import load_settings
from pipelines.train import train_gwm
from pipelines.training_steps import emit_decision
from tasks.base.errors import ConfigError, DatasetError
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.publish import publish
from tasks.ingest.recipes import make_recipe
from tasks.promotion.evidence import Decision
from tasks.promotion.ledger import apply_decision, promote, read_decisions
from tasks.promotion.record import DecisionRecord
from tasks.registry.runs import open_run
from tasks.registry.versions import find_alias, find_version
from tasks.training.driver.train import _TRAINING_ID
from tasks.training.state.job import TrainingRun
from tests.architecture import ROOT
from tests.tasks.support.local_server import LocalServer, local_server
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import GAPS, textured_frame, write_clip, write_dataset

TOO_LITTLE = "14.3 % of the frames are new; retraining needs 25 % (--min-new, min_new_percent)"


def test_new_footage_is_ingested_as_the_dataset_was_made(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(8,), gaps=(3, -3))
    (video,) = open_dataset(dataset).videos
    request = RecipeRequest(max_side=480, keep_recipe=True)
    assert make_recipe(request, dataset) == video.recipe
    assert make_recipe(RecipeRequest(max_side=480), dataset).gaps == (1, -1, 2, -2)
    assert make_recipe(request, str(tmp_path / "none")).max_side == 480


@pytest.mark.parametrize(
    ("overrides", "benchmark", "root", "error", "message"),
    [
        (["optimisation.steps=5"], None, None, ConfigError, "optimisation.steps: no such key"),
        ([], "davis16", None, ConfigError, "give both"),
        ([], None, "somewhere", ConfigError, "give both"),
        ([], "davis17", "somewhere", ConfigError, "no benchmark 'davis17'"),
        ([], "davis16", "somewhere", DatasetError, "somewhere"),
    ],
)
def test_a_wrong_request_is_an_error_before_training(
    overrides: list[str], benchmark: str | None, root: str | None, error: type[Exception], message: str
) -> None:
    with pytest.raises(error, match=message):
        check_request.fn("debug", overrides, benchmark, root)


def decision_on(dataset: str) -> DecisionRecord:
    pin = open_dataset(dataset).pin
    footage = {"dataset": pin.uri, "dataset_version": pin.version, "dataset_content": pin.content}
    return DecisionRecord(
        key="1", kind="gate", model="cats", challenger="", champion=None, promoted=False, reason="", **footage
    )


@pytest.mark.slow
@pytest.mark.parametrize("is_legacy", [False, True])
def test_all_footage_of_a_rebuilt_dataset_is_new(is_legacy: bool, tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    decided = decision_on(dataset)
    apply_decision(decided.model_copy(update={"dataset_content": None}) if is_legacy else decided, load_settings())
    assert retrain.should_retrain.fn("cats", dataset, 0, 25.0) == (False, "0.0 % of the frames are new")
    moved = Path(dataset).rename(tmp_path / "moved")
    assert retrain.should_retrain.fn("cats", str(moved), 0, 25.0)[0] == is_legacy
    time.sleep(is_legacy)  # a record's time has whole seconds
    publish(dataset, write_clip(Path(dataset), 1, 4, GAPS))
    assert retrain.should_retrain.fn("cats", dataset, 0, 25.0) == (True, "100.0 % of the frames are new")


def test_little_new_footage_triggers_retraining_on_drift(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also when another run ingested it, and ended before it could train."""
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,) * 6)
    decided = decision_on(dataset)
    monkeypatch.setattr(retrain, "read_decisions", lambda model, settings: [decided])
    report = SimpleNamespace(has_drifted=True, sentence="frames are darker")
    monkeypatch.setattr(retrain, "compare_footage", lambda dataset: report)
    weigh = retrain.should_retrain.fn
    assert weigh("cats", dataset, None, 25.0) == (False, "there is no footage yet")
    assert weigh("cats", dataset, decided.dataset_version, 25.0) == (False, "0.0 % of the frames are new")
    publish(dataset, write_clip(tmp_path / "dataset", 6, 4, GAPS))
    version = open_dataset(dataset).version
    assert weigh("cats", dataset, version, 10.0) == (True, "14.3 % of the frames are new")
    assert weigh("cats", dataset, version, 25.0) == (True, "footage has changed: frames are darker")
    report.has_drifted = False
    assert weigh("cats", dataset, version, 25.0) == (False, TOO_LITTLE)


def challenger_of(champion: str | None, dataset: str, overrides: list[str], preset: str = "auto") -> TrainingRun:
    retraining = Retraining(name="cats", champion=champion)
    wanted = TrainingRequest(datasets=[(dataset, 0)], preset=preset, overrides=overrides, retraining=retraining)
    return resolve(wanted, load_settings())


def test_a_champion_of_another_architecture_is_not_fine_tuned(tmp_path: Path) -> None:
    champion = saved_model(tmp_path / "champion")  # a U-Net with two base channels
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    assert challenger_of(champion, dataset, ["method.base_channels=2"], "gwm_unet").initial_model == champion
    assert challenger_of(champion, dataset, ["method.base_channels=4"], "gwm_unet").initial_model is None


def test_a_challenger_starts_from_the_runner_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    champion, rejected = (saved_model(tmp_path / name) for name in ("champion", "rejected"))
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,))
    monkeypatch.setattr("pipelines.resolve.runner_up", lambda *_: rejected)
    assert challenger_of(champion, dataset, ["method.base_channels=2"], "gwm_unet").initial_model == rejected


@pytest.mark.usefixtures("prefect_server")
def test_the_fallback_without_dinov2_is_not_promoted_if_it_loses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.tasks.support.training_data.frame_of", textured_frame)
    monkeypatch.setattr("pipelines.resolve.default_preset", lambda settings, method: "debug")
    result = train_gwm(write_dataset(tmp_path / "dataset", num_frames=(16,)), register_as="cats")
    assert "So segment without --model" in result["decision"]
    assert find_alias(load_settings(), name="cats", alias="champion") is None


def test_realtime_is_chosen_only_for_watched_cameras(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.tasks.support.training_data.frame_of", textured_frame)
    dataset = write_dataset(tmp_path / "dataset", num_frames=(24,))
    champion = saved_model(tmp_path / "champion")
    monkeypatch.setattr("pipelines.resolve.default_preset", lambda settings, method="gwm": "debug")
    without_download = ["teacher.preset=no-features"]
    assert challenger_of(None, dataset, [*without_download, "method.width=1"]).stages[0].name == "detector"
    assert challenger_of(None, dataset, ["method.base_channels=2"]).stages[0].name == "debug"
    assert challenger_of(None, dataset, []).stages[0].name == "debug"  # the tests switch DINOv2 off
    monkeypatch.setattr("pipelines.resolve.is_teacher_available", lambda student: True)
    assert challenger_of(None, dataset, []).stages[0].name == "debug"
    monkeypatch.setattr("pipelines.resolve.is_camera_sample", lambda source: True)
    assert challenger_of(None, dataset, []).stages[0].name == "realtime"
    assert challenger_of(champion, dataset, []).stages[0].name == "debug"
    needs_own = retrain.needs_camera_model.fn
    assert not needs_own(champion, dataset, 0, without_download)
    monkeypatch.setattr(retrain, "is_camera_sample", lambda source: True)
    assert needs_own(champion, dataset, 0, [*without_download, "teacher.max_frames=99"])
    assert not needs_own("realtime", dataset, 0, without_download)


def test_retrainings_of_any_model_have_ids_of_their_own() -> None:
    names = ["cats", "cats-b", "Vögel im Garten", "x" * 200]
    prefixes = [training_id_prefix(name) for name in names]
    assert all(_TRAINING_ID.match(f"{prefix}gwm_unet_davis16-v12-0123456789ab") for prefix in prefixes)
    assert sum(one.startswith(other) for one in prefixes for other in prefixes) == len(names)


@pytest.mark.slow
@pytest.mark.usefixtures("prefect_server")
def test_retraining_waits_for_footage_then_trains_decides_and_notifies(
    rendered: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """On a dataset that grows; nothing is ingested, and the challenger learns for six steps."""
    dataset = write_dataset(tmp_path / "dataset", num_frames=(4,) * 6)
    # Enough steps for masks that are neither empty nor full, and little that is written on the way.
    enough = [
        "optimisation.num_steps=120",
        *(f"recording.{each}_every_steps=60" for each in ("checkpoint", "pictures")),
    ]
    monkeypatch.chdir(tmp_path)
    first = train_gwm("dataset", "debug", overrides=enough, register_as="cats")["registered"]
    promote(first, "although the default pipeline is better", load_settings())
    given = {"experiment": "debug", "allow_empty": True, "benchmark": "rendered", "root": str(rendered)}
    left = set(Path(load_settings().runs_root).iterdir())
    waiting = retrain_on_new_footage([str(tmp_path / "nowhere")], dataset, "cats", **given)
    assert (waiting["outcome"], waiting["champion"]) == ("nothing new", first)
    publish(dataset, write_clip(tmp_path / "dataset", 6, 4, GAPS))
    waiting = retrain_on_new_footage([str(tmp_path / "nowhere")], dataset, "cats", **given)
    assert waiting["reason"] == TOO_LITTLE

    publish(dataset, write_clip(tmp_path / "dataset", 7, 4, GAPS))
    monkeypatch.setattr("tasks.training.plans._flow_warning", lambda *_: "the optical flow is coarse")
    with local_server() as listener:
        listener.files = {"model.promoted": b"", "model.kept": b""}
        notify(listener, tmp_path)
        result = retrain_on_new_footage([str(tmp_path / "nowhere")], dataset, "cats", **given)
        deadline = time.monotonic() + 120
        while not listener.asked and time.monotonic() < deadline:
            time.sleep(0.05)
    assert result["cause"] == "25.0 % of the frames are new"
    assert result["challenger"] == "models:/cats/2"
    assert result["warning"] == "the optical flow is coarse"
    assert listener.asked == [f"model.{result['outcome']}"]

    settings = load_settings()
    decision, _, judged = read_decisions("cats", settings)
    assert (judged.kind, judged.challenger) == ("first model", first)
    assert (decision.champion, decision.reason) == (first, result["reason"])
    assert decision.replayed() == Decision(promote=decision.promoted, reason=decision.reason)
    assert decision.evidence is not None
    assert [clip.clip for clip in decision.evidence.clips]
    assert decision.evidence.benchmark is not None
    assert len(decision.evidence.benchmark.champion) == 2
    champion = find_alias(settings, name="cats", alias="champion")
    assert champion is not None
    assert champion.reference == (decision.challenger if decision.promoted else first)
    assert set(Path(settings.runs_root).iterdir()) == left  # no checkpoint of the challenger
    run = find_version("models:/cats/2", settings).run_id
    assert open_run(settings, str(run)).tags()["gwm.initial_model"] == first


def test_only_a_retry_repeats_the_id_of_an_event(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ids = []
    monkeypatch.setattr("pipelines.training_steps.emit_event", lambda *_, **fields: ids.append(fields["id"]))
    first = decision_on(write_dataset(tmp_path / "dataset", num_frames=(4,)))
    stored = DecisionRecord.model_validate(first.stored())
    for record in (first, stored, first.model_copy(update={"time": first.time + timedelta(days=1)})):
        emit_decision(record)
    assert ids[0] == ids[1] != ids[2]


def notify(listener: LocalServer, folder: Path) -> None:
    """Create the automation of infra/ with a notification that asks ``listener`` for its subject."""
    block = CustomWebhookNotificationBlock(name="listener", method="GET", url=f"{listener.address}/{{{{subject}}}}")
    file = folder / "automation.yaml"
    sample = (ROOT / "infra" / "automation.yaml").read_text()
    file.write_text(sample.replace(str(UUID(int=0)), str(block.save("listener"))))
    invoke_and_assert(["automation", "create", "--from-file", str(file)], expected_output_contains="tell-about-models")


@pytest.mark.usefixtures("prefect_server")
def test_an_empty_folder_is_nothing_new(tmp_path: Path) -> None:
    result = retrain_on_new_footage([str(tmp_path)], str(tmp_path / "dataset"), "dogs", allow_empty=True)
    reason = "there is no footage yet"
    assert result == {"outcome": "nothing new", "reason": reason, "dataset_version": None, "champion": None}
