"""Decisions are carried out once, whenever the process is killed, and people can overrule them."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tasks.base.errors import InputError, StorageError
from tasks.base.settings import Settings
from tasks.promotion import ledger
from tasks.promotion.evidence import Decision
from tasks.promotion.ledger import (
    apply_decision,
    apply_gate,
    delete_rejected_versions,
    promote,
    promote_if_first,
    read_decisions,
    roll_back,
    runner_up,
)
from tasks.promotion.record import DecisionRecord
from tasks.registry.cameras import CAMERAS
from tasks.registry.registry import find_damage
from tasks.registry.versions import CHAMPION, PREVIOUS, list_models
from tests.tasks.promotion.test_decide import gains, on_camera
from tests.tasks.support.training_data import local_settings


@pytest.fixture
def settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """An MLflow with three versions of a model, without files, and no champion."""
    from tasks.registry.runs import mlflow_client

    monkeypatch.setattr("tasks.registry.registry.find_damage", lambda *_: None)
    settings = local_settings(tmp_path)
    client = mlflow_client(settings)
    client.create_registered_model("birds")
    for _ in range(3):
        client.create_model_version("birds", source="nowhere")
    return settings


def aliases(settings: Settings) -> dict[str, int]:
    return {alias: model.version for model in list_models(settings, name="birds") for alias in model.aliases}


def decided(version: int, *, promoted: bool = True) -> DecisionRecord:
    return DecisionRecord(
        key=f"models:/birds/{version}",
        kind="gate",
        model="birds",
        challenger=f"models:/birds/{version}",
        champion="models:/birds/1",
        promoted=promoted,
        reason="numbers",
    )


@pytest.mark.slow
def test_the_history_of_a_model(settings: Settings) -> None:
    for version in (1, 2):
        promote_if_first(f"models:/birds/{version}", settings)
    assert aliases(settings) == {CHAMPION: 1}
    apply_decision(decided(2, promoted=False), settings)
    assert aliases(settings) == {CHAMPION: 1}
    apply_decision(decided(3), settings)
    assert aliases(settings) == {CHAMPION: 3, PREVIOUS: 1}
    roll_back("birds", "masks of the night camera are empty", settings)
    assert aliases(settings) == {CHAMPION: 1, PREVIOUS: 3}
    promote("models:/birds/2", "looks better", settings)
    assert aliases(settings) == {CHAMPION: 2, PREVIOUS: 1}
    history = [(record.kind, record.challenger[-1], record.promoted) for record in read_decisions("birds", settings)]
    assert history == [
        ("by hand", "2", True),
        ("rollback", "1", True),
        ("gate", "3", True),
        ("gate", "2", False),
        ("first model", "1", True),
    ]
    with pytest.raises(InputError, match="models:/birds/2 is the champion already"):
        promote("models:/birds@champion", "", settings)


@pytest.mark.slow
def test_a_decision_is_carried_out_once(settings: Settings) -> None:
    apply_decision(decided(2), settings)
    roll_back("birds", "", settings)
    assert apply_decision(decided(2).model_copy(update={"reason": "others"}), settings).reason == "numbers"
    assert aliases(settings) == {CHAMPION: 1, PREVIOUS: 2}  # a flow that is run again does not undo a rollback
    assert len(read_decisions("birds", settings)) == 2


@pytest.mark.slow
def test_an_interrupted_decision_is_completed(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    apply_decision(decided(2), settings)
    move = ledger.set_alias

    def killed(settings: Settings, *, name: str, alias: str, version: int) -> None:
        if alias == CHAMPION:
            raise StorageError("killed")
        move(settings, name=name, alias=alias, version=version)

    with monkeypatch.context() as patched:
        patched.setattr(ledger, "set_alias", killed)
        with pytest.raises(StorageError):
            roll_back("birds", "", settings)
        assert len(read_decisions("birds", settings)) == 1
    roll_back("birds", "", settings)
    assert aliases(settings) == {CHAMPION: 1, PREVIOUS: 2}
    assert len(read_decisions("birds", settings)) == 2


def test_a_first_model_that_has_collapsed_is_not_the_champion(settings: Settings) -> None:
    for version, degenerate in ((1, 1.0), (2, 0.0)):
        seen = gains(0.1, has_champion=False, degenerate=degenerate)
        apply_gate(f"models:/birds/{version}", None, seen, None, "first model", settings)
    assert aliases(settings) == {CHAMPION: 2}
    crowned, refused = read_decisions("birds", settings)
    assert (crowned.promoted, refused.promoted) == (True, False)
    assert "promote it with `gwm promote`" in refused.reason
    assert refused.replayed() == Decision(promote=False, reason=refused.reason)


@pytest.mark.slow
def test_old_versions_that_were_refused_are_deleted(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ledger, "REJECTED_KEPT", 1)
    promote("models:/birds/1", "", settings)
    for version in (2, 3):
        apply_decision(decided(version, promoted=False), settings)
    promote("models:/birds/3", "", settings)
    roll_back("birds", "", settings)
    delete_rejected_versions("birds", settings)
    assert len(list_models(settings, name="birds")) == 3  # 3 was champion, 2 is the newest of the others
    monkeypatch.setattr(ledger, "REJECTED_KEPT", 0)
    delete_rejected_versions("birds", settings)
    assert [model.version for model in list_models(settings, name="birds")] == [1, 3]
    assert "models:/birds/2" in [record.challenger for record in read_decisions("birds", settings)]


def test_a_rollback_takes_the_cameras_along(settings: Settings) -> None:
    for version, before in ((2, None), (3, "models:/birds/2")):
        apply_decision(decided(version).model_copy(update={"champion": before}), settings)
        for_cameras = {"kind": "cameras", "key": f"cameras {version}", "champion": before}
        apply_decision(decided(version).model_copy(update=for_cameras), settings)
    assert aliases(settings) == {CHAMPION: 3, CAMERAS: 3, PREVIOUS: 2}
    roll_back("birds", "", settings)
    assert aliases(settings) == {CHAMPION: 2, CAMERAS: 2, PREVIOUS: 3}
    promote("models:/birds/1", "", settings)
    promote("models:/birds/2", "", settings)
    roll_back("birds", "", settings)
    assert aliases(settings) == {CHAMPION: 1, PREVIOUS: 2}


def test_a_decision_has_the_measures_of_both_models_for_all_footage_and_per_camera(settings: Settings) -> None:
    evidence = on_camera(gains(0.1, 0.2, 0.3), 2, camera="gate-1f")
    counted = replace(evidence.clips[2].challenger, precision=0.75, recall=0.5, objects_per_frame=12)
    evidence = replace(evidence, clips=(*evidence.clips[:2], replace(evidence.clips[2], challenger=counted)))
    apply_decision(decided(2).model_copy(update={"evidence": evidence}), settings)
    (run,) = ledger.find_runs(ledger._ledger_settings(settings), ledger.MODEL_TAG, "birds", "FINISHED")
    own = {"model/precision": 0.75, "model/recall": 0.5, "model/objects_per_frame": 12, "baseline/mask_quality": 0.5}
    expected = {f"{part}/{name}": value for part in ("gate", "camera/gate-1f") for name, value in own.items()}
    expected |= {"gate/model/mask_quality": 0.7, "camera/gate-1f/model/mask_quality": 0.75, "gate/gain": 0.2}
    assert run._client.get_run(run.run_id).data.metrics == pytest.approx(expected)


def test_a_version_without_files_is_not_promoted(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.registry.registry.find_damage", find_damage)
    with pytest.raises(InputError, match="the files of models:/birds/2 are missing"):
        promote("models:/birds/2", "", settings)


def test_rollback_needs_a_previous_champion(settings: Settings) -> None:
    promote_if_first("models:/birds/1", settings)
    with pytest.raises(InputError, match=r"'birds' had no champion before this one: see `gwm decisions birds`"):
        roll_back("birds", "", settings)


@pytest.mark.slow
def test_the_latest_rejected_model_that_was_no_worse_is_trained_further(settings: Settings) -> None:
    assert runner_up("birds", "models:/birds/1", settings) is None
    for version, gain in ((2, 0.004), (3, -0.1)):
        record = decided(version, promoted=False).model_copy(update={"evidence": gains(*[gain] * 10)})
        apply_decision(record, settings)
        assert runner_up("birds", "models:/birds/1", settings) == "models:/birds/2"
    promote("models:/birds/3", "it is better after all", settings)
    assert runner_up("birds", "models:/birds/3", settings) is None
