"""A student from a dataset to masks: pseudo-labels, training, the report, the gate's evidence and the warning."""

import json
from pathlib import Path
from types import SimpleNamespace

import cv2
import numpy as np
import pytest
import torch

import gwm
from model.methods import StudentConfig
from model.networks.change_network import ChangeNetwork
from model.networks.student import StudentNetwork
from model.networks.student_int8 import Int8Student, supports_int8
from model.weights import load_state_dict
from tasks.dataset import open_dataset, publish
from tasks.distillation import compare_with_teacher, has_static_cameras, label_datasets
from tasks.distillation._report import _compare
from tasks.errors import DatasetError, WeightsError
from tasks.experiment import resolve_experiment
from tasks.prediction import preset_of_method
from tasks.promotion import GateRule, decide, gather_evidence
from tasks.registry import open_run
from tasks.storage import location
from tasks.training import RunFolder, train
from tasks.weights import CHANGE_NETWORK
from tests.tasks.support import training_data
from tests.tasks.support.training_data import HEIGHT, WIDTH, local_settings, square_of, write_clip, write_dataset

NUM_FRAMES = 24
TREE = {
    "name": "tiny",
    "method": {"name": "realtime", "teacher": "no-features-quick", "crop_size": [64, 64]},
    "data": {"gaps": [1]},
    "optimisation": {"num_steps": 12, "global_batch_size": 4, "warmup_steps": 0},
}


def frame_of(camera, index):
    """A red square crosses the textured scene of a static camera."""
    scene = np.random.default_rng(camera).integers(40, 160, (HEIGHT // 4, WIDTH // 4, 3), np.uint8)
    image = cv2.resize(scene, (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC)
    image[square_of(index)] = (240, 20, 20)
    return image


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    root, experiment = tmp_path_factory.mktemp("student"), resolve_experiment(TREE)
    settings = local_settings(root / "home")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(training_data, "frame_of", frame_of)
        dataset = write_dataset(root / "dataset", num_frames=(NUM_FRAMES,), gaps=(1,))
        labelled = [label_datasets(experiment, [open_dataset(dataset).pin], settings)]
        publish(dataset, write_clip(root / "dataset", 1, 22, (1,)))
    labelled += [label_datasets(experiment, [open_dataset(dataset).pin], settings) for _ in range(2)]
    result = train(experiment, dataset, None, settings)
    return SimpleNamespace(dataset=dataset, settings=settings, labelled=labelled, result=result)


def test_only_new_footage_is_labelled(trained):
    assert trained.labelled == [NUM_FRAMES, 22, 0]
    assert has_static_cameras(open_dataset(trained.dataset))


def test_the_student_segments_its_camera_and_warns_about_another(trained, tmp_path):
    warnings = []
    for camera in (0, 7):
        frames = np.stack([frame_of(camera, index) for index in range(NUM_FRAMES)])
        clip = gwm.segment(frames, model=trained.result.model_uri, out=tmp_path / str(camera))
        warnings.append("unlike any that the model was trained on" in (clip.folder / "result.json").read_text())
        if camera == 0:
            truth, mask = np.zeros((HEIGHT, WIDTH), bool), clip.masks[12] > 0
            truth[square_of(12)] = True
            assert (mask & truth).sum() / (mask | truth).sum() > 0.7
    assert warnings == [False, True]


def test_the_report_is_made_once_and_logged(trained):
    report = compare_with_teacher(trained.result, trained.settings)
    assert report.agreement > 0.7
    assert report.sentence.startswith("training paid")
    assert "too small to hold any out" in report.sentence
    assert Path(report.page).read_text().count("<img") == 2
    assert compare_with_teacher(trained.result, trained.settings) == report
    run = open_run(trained.settings, trained.result.run_id)
    assert run._client.get_run(run.run_id).data.metrics["student/agreement"] == report.agreement


def test_the_gate_scores_a_student_against_its_teacher(trained):
    evidence = gather_evidence([trained.result.model_uri] * 2, trained.dataset, 1, percent=10)
    assert (evidence.reference, evidence.held_out, len(evidence.clips)) == ("teacher", False, 2)
    assert all(clip.challenger == clip.champion and clip.likeness == 1 for clip in evidence.clips)
    assert "too few to compare" in decide(evidence, GateRule()).reason


@pytest.mark.skipif(not supports_int8(), reason="needs an x86 CPU")
def test_the_verdict_and_the_gate_run_the_8_bit_network_of_long_videos(trained, monkeypatch):
    calls, call = [], Int8Student.__call__
    monkeypatch.setattr(Int8Student, "__call__", lambda self, inputs: calls.append(1) or call(self, inputs))
    _compare(RunFolder(root=location(trained.result.model_uri).parent), "cpu")
    by_verdict = len(calls)
    gather_evidence([trained.result.model_uri], trained.dataset, 1, percent=10)
    assert len(calls) == 2 * by_verdict > 2 * NUM_FRAMES


def test_missing_pseudo_labels_and_a_missing_teacher_are_explained(trained):
    experiment = resolve_experiment(TREE, ["method.teacher=default"])
    with pytest.raises(WeightsError, match=r"--set method\.teacher=no-features"):
        label_datasets(experiment, [open_dataset(trained.dataset).pin], trained.settings)
    with pytest.raises(DatasetError, match="gwm train and gwm retrain compute them"):
        train(experiment, trained.dataset, None, trained.settings)


def test_a_student_of_sam2_is_not_label_free(trained):
    description = json.loads((Path(trained.result.model_uri) / "model.json").read_text())
    assert description["experiment"]["method"]["teacher"] == "no-features-quick"
    assert preset_of_method(StudentConfig()).supervised_model is None
    assert preset_of_method(StudentConfig(teacher="default-sam2")).supervised_model == "SAM 2"


def test_an_untrained_student_equals_the_change_network_without_a_prior():
    change, student = ChangeNetwork().eval(), StudentNetwork().eval()
    change.load_state_dict(state := load_state_dict(CHANGE_NETWORK))
    student.start_from(state)
    inputs = torch.randint(256, (1, 11, 37, 50), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
    inputs[:, 9] = 0
    torch.testing.assert_close(student(inputs[:, [*range(9), 10]]), change(inputs))
