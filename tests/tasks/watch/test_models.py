"""A running watcher follows promotions and rollbacks."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

import gwm
from model.masks.shapes import Image
from model.methods import build_method
from model.video.familiarity import UNKNOWN_SCENE
from model.weights import load_state_dict
from tasks.base.errors import InputError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.experiment.config import resolve_experiment
from tasks.registry.cameras import CAMERAS
from tasks.registry.model_files import Provenance, save_model
from tasks.registry.pyfunc import log_model
from tasks.registry.registry import register_model, register_no_model
from tasks.registry.runs import find_or_create_run
from tasks.registry.versions import CHAMPION, set_alias
from tasks.storage.location import location
from tasks.watch.analysis import Analysis, Outputs
from tasks.watch.models import ModelFollower, bundled_model, load_watch_model
from tasks.watch.options import WatchOptions
from tasks.watch.regions import Regions
from tasks.watch.sources import find_cameras
from tasks.watch.tracks import Moment
from tasks.watch.watcher import Watcher
from tasks.weights.bundled import DETECTOR_NETWORK
from tests.rtsp_server import RtspServer
from tests.tasks.support.passing_ball import FPS, frames, write, write_cameras
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.watch.test_live import wait_for


def saved_student(folder: Path, *, is_blind: bool) -> str:
    """The bundled weights as a model of their own, or weights that find nothing."""
    experiment = resolve_experiment({"name": "copy", "method": {"name": "realtime", "network": "causal"}})
    student = build_method(experiment.method)
    student.network.load_state_dict(load_state_dict(DETECTOR_NETWORK))
    for parameter in student.parameters() if is_blind else ():
        torch.nn.init.zeros_(parameter)
    save_model(location(folder), student, experiment=experiment, provenance=Provenance())
    return str(folder)


def blind_detector(folder: Path, scenery: list[Image]) -> str:
    """A detector that knows these frames, and finds nothing anywhere."""
    experiment = resolve_experiment({"name": "detector", "method": {"name": "detector", "max_pixels": 64 * 48}})
    detector = build_method(experiment.method)
    detector.scenery.remember(scenery)
    detector.threshold.fill_(2.0)
    save_model(location(folder), detector, experiment=experiment, provenance=Provenance())
    return str(folder)


def test_a_named_model_that_cannot_stream_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="cannot run on a live stream"):
        Watcher([], WatchOptions(model=saved_model(tmp_path)), Settings()).__enter__()


def test_cameras_follow_their_own_model_if_the_champion_cannot_stream(tmp_path: Path) -> None:
    settings = Settings()
    for name, folder in (
        ("gwm", saved_model(tmp_path / "a")),
        ("gwm-cameras", saved_student(tmp_path / "b", is_blind=True)),
    ):
        run = find_or_create_run(settings, name, tags={}, params={})
        run.log_folder(Path(folder), "model")
        register_model(settings, name=name, run_id=run.run_id)
        set_alias(settings, name=name, alias=CHAMPION, version=1)
    follower = ModelFollower("models:/gwm@champion", settings, lambda message: None)
    follower.check()
    assert follower.model.name == "models:/gwm-cameras/1"


@pytest.mark.slow
def test_cameras_follow_only_a_champion_that_was_compared_on_a_stream(tmp_path: Path) -> None:
    settings = Settings()
    run = find_or_create_run(settings, "detector", tags={}, params={})
    run.log_folder(Path(blind_detector(tmp_path / "detector", frames(1))), "model")
    register_model(settings, name="gwm", run_id=run.run_id)
    set_alias(settings, name="gwm", alias=CHAMPION, version=1)
    follower = ModelFollower("models:/gwm@champion", settings, (said := []).append)
    follower.check()
    follower.check()
    assert follower.model is bundled_model()
    assert len(said) == 1
    assert "models:/gwm/1 has not been shown to help on a stream: run gwm retrain" in said[0]
    set_alias(settings, name="gwm", alias=CAMERAS, version=1)
    follower.check()
    assert follower.model.name == "models:/gwm/1"
    bundled = register_no_model(settings, name="gwm", realtime=True)
    set_alias(settings, name="gwm", alias=CAMERAS, version=bundled.version)
    follower.check()
    assert follower.model is bundled_model()


@pytest.mark.slow
def test_a_camera_keeps_the_bundled_model_in_a_scene_that_its_detector_does_not_know(tmp_path: Path, caplog) -> None:
    known = [255 - image for image in frames(4)]
    model = blind_detector(tmp_path / "detector", known)
    sources = {
        "known": write(tmp_path / "a.mp4", known),
        "unknown": write(tmp_path / "b.mp4", frames(4)),
        "changing": write(tmp_path / "c.mp4", known[:10] + frames(8, [(5, -0.07), (7, 1.07)])),
    }
    events = gwm.watch(write_cameras(tmp_path / "cameras.yaml", sources), model=model)
    assert sorted((each.camera, each.model) for each in events) == [("changing", "realtime"), ("unknown", "realtime")]
    assert sorted(text.partition(",")[0] for text in caplog.messages if UNKNOWN_SCENE in text) == [
        "changing",
        "unknown",
    ]


@pytest.mark.slow
def test_a_python_stream_changes_models_with_its_scene_and_reuses_no_id(tmp_path: Path, caplog) -> None:
    known = [255 - image for image in frames(3.5, [(0, -1)])]
    stream = gwm.Predictor.from_pretrained(blind_detector(tmp_path, known)).stream(fps=10)
    scenes = (frames(3.5), known, frames(6, [(4, -0.07), (6, 1.07)]))
    first, _, last = ([stream.update(image) for image in scene] for scene in scenes)
    assert list(first[20].boxes) == [1]
    assert len(last[50].boxes) == 1
    assert min(last[50].boxes) > 1
    assert caplog.text.count(UNKNOWN_SCENE) == 1


def test_a_track_outlasts_a_change_of_weights(tmp_path: Path) -> None:
    settings = Settings()
    copy, blind = (saved_student(tmp_path / name, is_blind=name == "blind") for name in ("copy", "blind"))
    models = [bundled_model(), load_watch_model(copy, settings), load_watch_model(blind, settings)]
    (camera,) = find_cameras([str(write_cameras(tmp_path / "cameras.yaml", {"yard": "rtsp://127.0.0.1/unused"}))])
    reports = []
    analysis = Analysis(camera, models[0], Outputs(limits=DecodeLimits(), has_media=False), reports.append)
    for index, image in enumerate(frames(9, [(0.5, -0.07), (3, 0.8), (6, 0.2), (9, 0.8)])):
        frame = SimpleNamespace(seconds=index / FPS, image=image, packets=[], format=None)
        analysis.update(frame, Moment(frame.seconds, frame.seconds), models[index // 30], Regions())
    analysis.finish()
    start, end = (each.event for each in reports)
    assert (start.id, start.model, end.model) == (end.id, "realtime", blind)
    assert (end.end - end.start).total_seconds() == pytest.approx(5.3, abs=0.3)  # until the blind model takes over


def wait_for_frames(watcher: Watcher) -> None:
    """Wait for more frames than a track survives without a detection."""
    num_analysed = watcher.statuses["yard"].num_analysed
    wait_for(lambda: watcher.statuses["yard"].num_analysed > num_analysed + 25)


@pytest.mark.slow
def test_a_running_camera_follows_an_alias(tmp_path: Path, monkeypatch, caplog) -> None:
    """A busy machine drops frames and may lose a track, so this test follows no single one."""
    monkeypatch.setattr("tasks.watch.watcher._MODEL_CHECK_SECONDS", 0.3)
    monkeypatch.setattr("tasks.watch.analysis._ROLL_SECONDS", 0.5)
    settings = Settings()
    options = WatchOptions(model="models:/yard@mine")
    folders = [saved_student(tmp_path / "copy", is_blind=False), saved_model(tmp_path / "gwm")]
    for folder in (*folders, saved_student(tmp_path / "blind", is_blind=True)):
        run = find_or_create_run(settings, folder, tags={}, params={})
        log_model(run, location(folder))
        register_model(settings, name="yard", run_id=run.run_id)
    restless = write(tmp_path / "ball.mp4", frames(6, [(0, 0.2), (3, 0.8), (6, 0.2)]))
    with RtspServer(tmp_path) as server, server.camera("public", restless):
        cameras = find_cameras([str(write_cameras(tmp_path / "cameras.yaml", {"yard": server.url("public")}))])
        with Watcher(cameras, options, settings) as watcher:
            events = watcher.events()
            assert next(events).model == "realtime"
            set_alias(settings, name="yard", alias="mine", version=1)
            wait_for(lambda: watcher.statuses["yard"].model == "models:/yard/1")
            set_alias(settings, name="yard", alias="mine", version=2)
            wait_for(lambda: "cannot run" in caplog.text)
            wait_for_frames(watcher)
            assert watcher.statuses["yard"].model == "models:/yard/1"
            set_alias(settings, name="yard", alias="mine", version=3)
            wait_for(lambda: watcher.statuses["yard"].model == "models:/yard/3")
            wait_for_frames(watcher)  # so that the open event ends
            blinded = datetime.now(UTC)
            set_alias(settings, name="yard", alias="mine", version=1)
            assert next(each for each in events if each.start > blinded).model == "models:/yard/1"
    assert caplog.text.count("no models:/yard@mine yet") == caplog.text.count("yard/2 cannot run") == 1
