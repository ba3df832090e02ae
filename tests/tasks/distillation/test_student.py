"""A legacy student from a dataset to masks: pseudo-labels, training, the report, and the gate's evidence."""

import json
import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import cv2
import numpy as np
import pytest
import torch
import yaml

import gwm
from model.methods import StudentConfig, build_method
from model.video.camera import CameraEstimation
from model.video.foreground import ForegroundDetection, ForegroundDetector
from model.weights import load_state_dict
from pipelines.request import Retraining, TrainingRequest, resolve
from pipelines.runtime import EXPERIMENTS
from tasks.dataset import open_dataset, publish
from tasks.distillation import compare_with_teacher, has_static_cameras, label_datasets, student_warning
from tasks.errors import ConfigError, DatasetError, WeightsError
from tasks.experiment import load_experiment, resolve_experiment
from tasks.footage.rendering.cameras import Material
from tasks.prediction import preset_of_method
from tasks.promotion import GateRule, decide, gather_evidence, judge_training, promote_if_first
from tasks.registry import Provenance, load_model, open_run, realtime_files, register_model, resolve_model, save_model
from tasks.served_model import ServedModel
from tasks.storage import location
from tasks.training import (
    can_fine_tune,
    continued_overrides,
    legacy_overrides,
    plan_training,
    teacher_files,
    train,
    train_stages,
    with_weight_hashes,
)
from tasks.training.data import FineTuning, student_windows, window_material
from tasks.training.loop import _loop
from tasks.watch._models import load_watch_model
from tasks.weights import FOREGROUND_NETWORK, GWM_MODEL, INSTANCE_NETWORK, THINGS_MODEL
from tests.tasks.promotion.test_former_rule import students
from tests.tasks.support import training_data
from tests.tasks.support.trained_student import legacy_files
from tests.tasks.support.training_data import HEIGHT, WIDTH, local_settings, square_of, write_clip, write_dataset

pytestmark = pytest.mark.slow

NUM_FRAMES = 24
TREE = {
    "name": "tiny",
    "method": {
        "name": "realtime",
        "network": "causal",
        "teacher": "no-features-quick",
        "episode_frames": 2,
        "crowds": 1,
    },
    "data": {"gaps": [1]},
    "optimisation": {"num_steps": 3, "global_batch_size": 2, "warmup_steps": 0, "optimiser": "muon"},
    "recording": {"checkpoint_every_steps": 1},
}


PRESET_OF_0_5 = """
method: {name: realtime, network: causal, crowds: 10, bundled_fraction: 0.3, episode_frames: 2}
data: {gaps: [1]}
optimisation: {optimiser: muon, num_steps: 400, learning_rate: 5.0e-4, gradient_clip_norm: 2.0, warmup_steps: 20}
recording: {checkpoint_every_steps: 50, pictures_every_steps: 200}
"""


def frame_of(camera, index):
    """A red square crosses the textured scene of a static camera. The first frame, a stream's plate, is empty."""
    scene = np.random.default_rng(camera).integers(40, 160, (HEIGHT // 4, WIDTH // 4, 3), np.uint8)
    image = cv2.resize(scene, (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC)
    if index:
        image[square_of(index)] = (240, 20, 20)
    return image


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    root = tmp_path_factory.mktemp("student")
    experiment = resolve_experiment(TREE)
    settings = local_settings(root / "home")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(training_data, "frame_of", frame_of)
        dataset = write_dataset(root / "dataset", num_frames=(NUM_FRAMES,), gaps=())  # it needs no optical flow
        labelled = [label_datasets(experiment, [open_dataset(dataset).pin], settings)]
        publish(dataset, write_clip(root / "dataset", 1, 22, ()))
    labelled += [label_datasets(experiment, [open_dataset(dataset).pin], settings) for _ in range(2)]
    result = train(experiment, dataset, None, settings)
    return SimpleNamespace(dataset=dataset, settings=settings, labelled=labelled, result=result)


def test_only_new_footage_is_labelled(trained):
    assert trained.labelled == [NUM_FRAMES, 22, 0]
    assert has_static_cameras(open_dataset(trained.dataset))


def test_the_bundled_weights_are_fine_tuned_with_frozen_statistics(trained):
    bundled = load_state_dict(FOREGROUND_NETWORK)
    tuned = load_model(trained.result.model_uri).method.network
    for name, value in tuned.state_dict().items():
        change = float((value - bundled[name].to(value.dtype)).abs().max())
        assert (0 < change < 0.01) if name in dict(tuned.named_parameters()) else change == 0, name


def test_the_preset_realtime_trains_a_detector_and_accepts_the_settings_of_a_student(capsys):
    given = ["method.teacher=quick", "method.labelled_frames=99", "method.max_pixels=5000", "method.sees_faint=true"]
    config = load_experiment("realtime", EXPERIMENTS, given)
    assert (config.method.name, config.method.max_pixels) == ("detector", 5000)
    assert (config.teacher.preset, config.teacher.max_frames) == ("quick", 99)
    assert "method.sees_faint has no effect" in capsys.readouterr().err
    assert plan_training(config).baseline() == realtime_files()


def test_an_unfinished_student_of_the_last_release_is_continued(trained, monkeypatch):
    recorded = {"name": "realtime", **yaml.safe_load(PRESET_OF_0_5)}
    given = ["method.teacher=no-features-quick", "method.crowds=1", "optimisation.num_steps=2"]
    given += ["optimisation.global_batch_size=2", "recording.checkpoint_every_steps=1"]
    request = TrainingRequest(datasets=[(trained.dataset, None)], preset="realtime", overrides=given)
    assert resolve(request, trained.settings).stages[0].method.name == "detector"
    with interrupt_at(1, monkeypatch):
        train(resolve_experiment(recorded, given), trained.dataset, None, trained.settings)
    assert train_stages(resolve(request, trained.settings), trained.settings).resumed_from_step == 1


@pytest.mark.parametrize("sees_faint", [False, True])
def test_the_network_of_a_student_decides_how_sure_its_objects_must_be(sees_faint, tmp_path):
    experiment = resolve_experiment(TREE, [f"method.sees_faint={sees_faint}"])
    save_model(location(tmp_path), build_method(experiment.method), experiment=experiment, provenance=Provenance())
    watched = load_watch_model(str(tmp_path), local_settings(tmp_path))
    networks = gwm.Predictor.from_pretrained(tmp_path)._loaded.predictor.networks
    for network, faint in ((watched.network, watched.faint), (networks.foreground, networks.faint)):
        for image in (frame_of(0, 0), 100 + frame_of(0, 0) // 8):
            detector = ForegroundDetector(network, ForegroundDetection(), CameraEstimation(), faint=faint)
            small = ForegroundDetection().resize(image)
            assert [detector.update(small, 0.04) for _ in range(2)][-1].is_hazy == sees_faint


def test_the_student_streams_and_serves_with_its_own_weights(trained):
    predictor = gwm.Predictor.from_pretrained(trained.result.model_uri)
    model = load_model(trained.result.model_uri)
    assert torch.equal(
        predictor._loaded.predictor.networks.foreground.cell_head.bias, model.method.network.cell_head.bias
    )
    frames = np.stack([frame_of(0, index) for index in range(16)])
    truth = np.zeros((HEIGHT, WIDTH), bool)
    truth[square_of(15)] = True
    *_, last = map(predictor.stream(24).update, frames)
    assert (last.mask & truth).sum() / (last.mask | truth).sum() > 0.6
    assert (ServedModel(model).predict(frames)["masks"][-1] != last.mask).sum() <= 2


def test_the_instance_network_is_fine_tuned_and_used(trained):
    uri = trained.result.model_uri
    tuned = load_model(uri).method.instances
    assert 0 < (tuned.head.weight - load_state_dict(INSTANCE_NETWORK)["head.weight"]).abs().max() < 0.01
    for user in (
        gwm.Predictor.from_pretrained(uri)._loaded.predictor.networks,
        load_watch_model(uri, trained.settings),
    ):
        assert torch.equal(user.instances.head.weight, tuned.head.weight)


def test_a_student_passes_its_teacher_on_to_a_detector():
    preset = load_experiment("realtime", EXPERIMENTS)
    assert continued_overrides(resolve_experiment(TREE), preset) == ['teacher.preset="no-features-quick"']


def test_every_batch_has_a_rendered_scene_and_is_the_same_for_any_number_of_workers(trained):
    student = load_model(trained.result.model_uri).method
    student.config = replace(student.config, video_fraction=0.99)
    tuning = FineTuning(student, Material(photos=[]))
    config = resolve_experiment(TREE).optimisation
    (_, whole), *halves = (next(tuning.batches(config, 1, *worker)) for worker in ((0, 1), (0, 2), (1, 2)))
    assert whole["is_video"].tolist() == [True, False]
    assert whole["seed"].tolist() == [int(half["seed"]) for _, half in halves]


def interrupt_at(step, monkeypatch):
    """Make the next training fail before this step, once the checkpoint before it is written."""
    after_step = _loop.CheckpointWriter.after_step

    def fail(writer, done):
        after_step(writer, done)
        if done == step:
            writer._finish_writing()
            monkeypatch.undo()
            raise InterruptedError

    monkeypatch.setattr(_loop.CheckpointWriter, "after_step", fail)
    return pytest.raises(InterruptedError)


def test_an_interrupted_training_ends_with_the_same_weights(trained, monkeypatch):
    with interrupt_at(2, monkeypatch):
        train(resolve_experiment(TREE), trained.dataset, None, trained.settings, training_id="again")
    again = train(resolve_experiment(TREE), trained.dataset, None, trained.settings, training_id="again")
    assert again.resumed_from_step == 2
    assert load_model(again.model_uri).weights_sha256 == load_model(trained.result.model_uri).weights_sha256


def test_a_legacy_training_and_a_legacy_model_are_continued(trained, monkeypatch, tmp_path, capsys):
    given = ["method.teacher=no-features-quick", "method.crop_size=[64,64]", "optimisation.num_steps=2"]
    given += ["optimisation.global_batch_size=2", "recording.checkpoint_every_steps=1"]
    preset = load_experiment("realtime", EXPERIMENTS, given)
    pins = [open_dataset(trained.dataset).pin]
    assert "method.crop_size has no effect" in capsys.readouterr().err
    assert legacy_overrides(preset, given, pins, None, trained.settings) == given
    (tmp_path / "model.json").write_text(json.dumps(legacy_files().description))
    (tmp_path / "model.safetensors").write_bytes(legacy_files().weights)
    restored = legacy_overrides(preset, given, pins, str(tmp_path), trained.settings)
    legacy = load_experiment("realtime", EXPERIMENTS, restored)
    recorded = load_model(legacy_files()).experiment
    assert (legacy.method, legacy.data) == (recorded.method, recorded.data)
    assert legacy.optimisation == recorded.optimisation.model_copy(update={"num_steps": 2, "global_batch_size": 2})
    assert gwm.Predictor.from_pretrained(tmp_path)._loaded.predictor.networks.foreground is None
    assert not can_fine_tune(recorded, preset, is_static=lambda: True)

    with interrupt_at(1, monkeypatch):
        train(legacy, trained.dataset, None, trained.settings)
    assert legacy_overrides(preset, given, pins, None, trained.settings) == restored
    assert train(legacy, trained.dataset, None, trained.settings).resumed_from_step == 1


def test_moving_cameras_give_no_videos_but_a_warning(trained, tmp_path, monkeypatch):
    wide = cv2.resize(np.random.default_rng(0).integers(40, 200, (12, 60, 3), np.uint8), (3 * WIDTH, HEIGHT))
    monkeypatch.setattr(training_data, "frame_of", lambda clip, index: wide[:, 3 * index : 3 * index + WIDTH].copy())
    experiment = resolve_experiment(TREE)
    pins = [open_dataset(write_dataset(tmp_path, num_frames=(12,), gaps=(1,))).pin]
    assert student_warning(experiment, pins).startswith("none of 1 sampled window had a static camera")
    assert student_warning(experiment, [open_dataset(trained.dataset).pin]) is None
    material = window_material(student_windows(pins, experiment.data, experiment.method).training, experiment.method)
    assert (len(material.photos), len(material.videos)) == (1, 0)


def test_the_report_is_made_once_and_logged(trained):
    report = compare_with_teacher(trained.result, trained.settings)
    assert report.agreement > 0.5
    assert f"the bundled model has {report.bundled_agreement:.2f}" in report.sentence
    assert "too small to hold any out" in report.sentence
    assert Path(report.page).read_text().count("<img") == 6
    assert compare_with_teacher(trained.result, trained.settings) == report
    run = open_run(trained.settings, trained.result.run_id)
    assert run._client.get_run(run.run_id).data.metrics["student/agreement"] == report.agreement


def test_the_gate_scores_a_student_like_any_model(trained):
    evidence = gather_evidence([trained.result.model_uri] * 2, trained.dataset, 1, percent=10)
    assert (evidence.reference, evidence.held_out, len(evidence.clips)) == ("fit", False, 2)
    assert all(clip.challenger == clip.champion and clip.likeness == 1 for clip in evidence.clips)
    assert "only a clear gain counts" in decide(evidence, GateRule()).reason


def test_the_bundled_model_is_the_champion_if_the_first_student_is_worse(trained):
    settings = trained.settings
    verdict = judge_training(trained.result, settings)
    assert verdict.sentence.startswith("no measurable difference from the bundled model")
    assert all(clip.challenger.objects > 0 < clip.champion.objects for clip in verdict.evidence.clips)
    first = register_model(settings, name="cameras", run_id=trained.result.run_id)
    assert not promote_if_first(first.reference, settings, measure=lambda: students((-0.1, 0))).promoted
    champion = "models:/cameras@champion"
    assert load_model(str(resolve_model(champion, settings))).weights_sha256 == realtime_files().weights_sha256
    request = TrainingRequest(datasets=[(trained.dataset, 1)], retraining=Retraining(name="cameras", champion=champion))
    assert resolve(request, settings).stages == load_experiment("realtime", EXPERIMENTS).stages()


def test_missing_pseudo_labels_and_a_missing_teacher_are_explained(trained):
    experiment = resolve_experiment(TREE, ["method.teacher=default"])
    with pytest.raises(WeightsError, match=r"--set teacher\.preset=no-features"):
        label_datasets(experiment, [open_dataset(trained.dataset).pin], trained.settings)
    with pytest.raises(DatasetError, match="gwm train and gwm retrain compute them"):
        train(experiment, trained.dataset, None, trained.settings)


def test_a_student_of_sam2_is_not_label_free(trained):
    description = json.loads((Path(trained.result.model_uri) / "model.json").read_text())
    assert description["experiment"]["method"]["teacher"] == "no-features-quick"
    assert preset_of_method(StudentConfig()).supervised_model is None
    assert preset_of_method(StudentConfig(teacher="default-sam2")).supervised_model == "SAM 2"


@pytest.mark.usefixtures("pretrained_weights")
def test_a_trained_model_teaches_a_student(trained, tmp_path, monkeypatch):
    monkeypatch.setattr(training_data, "frame_of", frame_of)
    settings = trained.settings
    teacher = shutil.copytree(GWM_MODEL, tmp_path / "teacher")
    experiment = resolve_experiment(TREE, [f"method.teacher={teacher}"])
    dataset = write_dataset(tmp_path / "dataset", num_frames=(10,), gaps=())
    assert label_datasets(experiment, [open_dataset(dataset).pin], settings) == 10
    result = train(experiment, dataset, None, settings)
    student = load_model(result.model_uri).experiment
    assert student.method.teacher.endswith(load_model(str(teacher)).weights_sha256)
    assert [each.name[:6] for each in (tmp_path / "dataset/pseudo_labels").iterdir()] == ["model-"]
    assert compare_with_teacher(result, settings).agreement > 0.5
    preset = load_experiment("realtime", EXPERIMENTS)
    assert not any("sha256" in each for each in continued_overrides(student, preset))

    shutil.copytree(THINGS_MODEL, teacher, dirs_exist_ok=True)
    with pytest.raises(ConfigError, match="has been replaced"):
        teacher_files(student.method.teacher, settings)


@pytest.mark.parametrize("name", ["defualt", "realtime"])
def test_a_wrong_teacher_is_explained(name, tmp_path):
    with pytest.raises(ConfigError, match=f"teacher {name}: expected default, quick"):
        with_weight_hashes(resolve_experiment(TREE, [f"method.teacher={name}"]), local_settings(tmp_path))
