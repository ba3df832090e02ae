"""A detector from a dataset to masks, on rolling balls of which the teacher has labelled only the large ones."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import cv2
import numpy as np
import pytest
import torch

import gwm
from model.masks.boxes import boxes_of
from model.masks.regions import regions_in
from model.methods.detector import Detector, FrameDetector
from model.networks.frozen_vit import FrozenVit
from model.video.background import temporal_median
from model.video.detection import find_tracks
from model.video.detector_stream import DetectorStream
from model.video.familiarity import NEW_CAMERA, UNFAMILIAR, UNTESTED, why_unsuited
from model.video.footage import Footage
from model.video.pacing import Pacing
from model.video.plate import RunningPlate
from model.video.tracking.multi_object import MultiObjectTracking
from model.weights import load_state_dict
from pipelines.runtime.environment import EXPERIMENTS
from tasks.base.errors import DatasetError, WeightsError
from tasks.base.options import RecipeRequest
from tasks.dataset.pseudo_labels import write_pseudo_labels
from tasks.experiment.config import load_experiment
from tasks.prediction.export import export_onnx
from tasks.prediction.networks import bundled_foreground
from tasks.prediction.spec import PredictorSpec
from tasks.promotion.champion import offer_to_cameras
from tasks.promotion.ledger import promote
from tasks.registry.cameras import find_camera_model
from tasks.registry.model_files import load_model
from tasks.segmentation.runs.segment import segment
from tasks.served_model import ServedModel
from tasks.storage.location import location
from tasks.training.data.teachers import teacher_key
from tasks.training.driver.train import train
from tasks.training.plans import plan_training
from tasks.training.state.job import pin_datasets
from tasks.weights.bundled import DETECTOR_NETWORK
from tests.architecture import ROOT
from tests.model.video.staged_clips import CLIPS
from tests.tasks.ingest.test_excerpts import ingest
from tests.tasks.support import passing_ball
from tests.tasks.support.training_data import local_settings
from tests.tasks.training.test_train import Interrupt, curves, run_of, weights

SIZE = (96, 128)
COUNT = 24
RADII = (9, 8, 5, 4)  # the teacher misses the last two


def balls(seed, pan_px=0, speed_px=2.0):
    """Return frames and ids. Each ball keeps to a lane of its own."""
    rng = np.random.default_rng(seed)
    noise = rng.integers(0, 70, (SIZE[0] // 6, 2 * SIZE[1] // 6, 1)) + np.array([60, 90, 60])
    yard = cv2.resize(noise.astype(np.uint8), (2 * SIZE[1], SIZE[0]), interpolation=cv2.INTER_CUBIC)
    starts = rng.uniform(15, 60, len(RADII))
    frames = []
    ids = np.zeros((COUNT, *SIZE), np.uint8)
    for time in range(COUNT):
        frames.append(yard[:, pan_px * time :][:, : SIZE[1]].copy())
        for number, (radius, start) in enumerate(zip(RADII, starts, strict=True), 1):
            centre = round(start + speed_px * time), 22 * number - 6
            cv2.circle(frames[-1], centre, radius, (230, 70, 30), -1, cv2.LINE_AA)
            cv2.circle(ids[time], centre, radius, (number,), -1)
    return frames, ids


def experiment(num_steps, *more):
    steps = [f"optimisation.num_steps={num_steps}", "optimisation.global_batch_size=6", "optimisation.warmup_steps=2"]
    recording = ["recording.checkpoint_every_steps=2", "recording.log_every_steps=1"] * (num_steps < 20)
    return load_experiment("detector", EXPERIMENTS, ["method.crop_px=64", *steps, *recording, *more])


def labelled_dataset(folder, num_known=2, has_ids=True):
    videos = [passing_ball.write(folder / f"{seed}.mp4", balls(seed)[0]) for seed in range(3)]
    ingest(list(map(str, videos)), folder / "dataset", RecipeRequest(estimator="none"))
    pins = pin_datasets([(str(folder / "dataset"), None)])
    for window in plan_training(experiment(1)).windows(pins).windows:
        ids = balls(int(window.clip.clip))[1]
        ids *= ids <= num_known
        more = {"ids": ids.astype(np.uint16)} if has_ids else {}
        write_pseudo_labels(window, teacher_key("default"), (ids > 0) * np.uint8(255), **more)
    return pins[0].uri


@pytest.fixture(scope="module")
def dataset(tmp_path_factory):
    return labelled_dataset(tmp_path_factory.mktemp("balls"))


@pytest.fixture(scope="module")
def model(dataset, tmp_path_factory):
    return train(experiment(160), dataset, None, local_settings(tmp_path_factory.mktemp("home"))).model_uri


def ious(found, truth):
    """Return for each ball the IoU of the one id that fits it best."""
    numbers = np.unique(found)[1:]
    return [
        max(
            (((found == n) & (truth == ball)).sum() / ((found == n) | (truth == ball)).sum() for n in numbers),
            default=0,
        )
        for ball in range(1, len(RADII) + 1)
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pan_px", "speed_px", "count"),
    [(0, 2.0, COUNT), (3, 2.0, COUNT), (0, 0.0, COUNT), (0, 2.0, 1)],
    ids=["static camera", "moving camera", "at rest", "single image"],
)
def test_it_finds_the_objects_that_its_teacher_missed_in_new_footage(model, pan_px, speed_px, count):
    frames, truth = balls(7, pan_px, speed_px)
    found = np.stack([each.ids for each in gwm.Predictor.from_pretrained(model).predict(frames[:count], fps=10)])
    assert found.max() == len(RADII)
    assert min(ious(found, truth[:count])) > 0.6


@pytest.mark.slow
@pytest.mark.parametrize(("pan_px", "seconds_before"), [(0, 0), (3, 0), (0, 10)])
def test_it_streams(model, pan_px, seconds_before):
    frames, truth = balls(7, pan_px)
    stream = gwm.Predictor.from_pretrained(model).stream(fps=10)
    empty = balls(7, speed_px=SIZE[1])[0][-1]
    for _ in range(10 * seconds_before):
        assert not stream.update(empty).mask.any()
    found = np.stack([stream.update(frame).ids for frame in frames])
    assert found.max() == len(RADII)
    assert min(ious(found, truth)) > 0.55
    assert stream.is_camera_moving == bool(pan_px)


@pytest.mark.slow
@pytest.mark.parametrize(("speed_px", "counts"), [(1, range(5, 9)), (18, [21])], ids=["slow", "fast"])
def test_it_analyses_as_many_frames_as_an_object_needs(model, speed_px, counts):
    network = load_model(model).method.network
    plate = np.tile(balls(7, speed_px=SIZE[1])[0][-1], (1, 3, 1))
    places = [(20 + speed_px * time, SIZE[0] // 2) for time in range(21)]
    footage = Footage((cv2.circle(plate.copy(), each, 7, (230, 70, 30), -1) for each in places), 25.0, plate.size // 3)
    analysed, _, tracks = find_tracks(network, footage, MultiObjectTracking(), pacing=Pacing())
    boxes = max(tracks, key=lambda track: track.score).boxes
    assert len(analysed) in counts
    assert list(boxes) == list(analysed)
    np.testing.assert_allclose([boxes[t][::2].mean() for t in boxes], [places[t][0] for t in boxes], atol=3)


@pytest.mark.slow
def test_it_is_served(model):
    frames, truth = balls(7)
    masks = ServedModel(load_model(model)).predict(np.stack(frames[:2]))["masks"]
    assert (masks & (truth[:2] > 0)).sum() / (masks | (truth[:2] > 0)).sum() > 0.7


@pytest.mark.usefixtures("pretrained_weights")
def test_another_field_gets_the_default_pipeline_and_its_own_needs_no_dinov2(dataset, model, tmp_path, caplog):
    informed = train(experiment(2), dataset, None, local_settings(tmp_path), initial_model=model).model_uri
    with patch.object(FrozenVit, "forward", side_effect=AssertionError):
        assert len(gwm.segment(balls(7)[0], model=informed, fps=10).objects) == len(RADII)
    assert "resembles none" not in caplog.text
    frames = CLIPS["pause"].render()[0][:12]
    found, expected = (gwm.segment(frames, model=each, quick=True) for each in (informed, None))
    assert "resembles none of the cameras" in caplog.text
    assert np.any(expected.masks)
    assert np.array_equal(found.masks, expected.masks)

    predictor = PredictorSpec.choose(informed).load().predictor
    detector = predictor.networks.segmenter
    dusk = [frame // 2 for frame in balls(7)[0][:1]]
    assert why_unsuited(dusk, detector, predictor.networks) == NEW_CAMERA
    detector.scenery.holds_on_new_cameras.fill_(True)
    assert why_unsuited(dusk, detector, predictor.networks) is None
    assert why_unsuited(frames[:1], detector, predictor.networks) == UNFAMILIAR


@pytest.mark.slow
@pytest.mark.parametrize("features", ["none", "auto"], ids=["switched off", "download fails"])
def test_without_dinov2_a_new_camera_gets_the_pipeline_without_features(model, features, monkeypatch, caplog):
    monkeypatch.setenv("GWM_FEATURES", features)
    frames = CLIPS["pause"].render()[0][:12]
    with patch("tasks.prediction.networks.fetch_weights", side_effect=WeightsError("no network")):
        found, expected = (gwm.segment(frames, model=each, quick=True) for each in (model, None))
    assert "the camera is new to the detector, and DINOv2 is not available" in caplog.text
    assert np.any(expected.masks)
    assert np.array_equal(found.masks, expected.masks)


@pytest.mark.usefixtures("pretrained_weights")
def test_masks_from_the_time_of_a_failed_download_are_made_again(model, tmp_path):
    (tmp_path / "pause").mkdir()
    for index, frame in enumerate(CLIPS["pause"].render()[0][:6]):
        cv2.imwrite(str(tmp_path / f"pause/{index}.png"), frame[..., ::-1])

    def warning():
        spec = PredictorSpec.choose(model, quick=True)
        return segment([str(tmp_path / "pause")], spec.load(), tmp_path / "out").clips[0].doubt

    with patch("tasks.prediction.networks.fetch_weights", side_effect=WeightsError("no network")):
        assert UNTESTED in warning()
    assert NEW_CAMERA in warning()


@pytest.mark.slow
def test_a_training_whose_last_step_is_skipped_still_knows_its_cameras(dataset, tmp_path, monkeypatch):
    loss_of = Detector.training_loss

    def overflowing(self, batch, progress):
        terms = loss_of(self, batch)
        return replace(terms, total=terms.total * (np.nan if progress else 1))

    monkeypatch.setattr(Detector, "training_loss", overflowing)
    detector = load_model(train(experiment(2), dataset, None, local_settings(tmp_path)).model_uri).method
    assert detector.scenery.shows(balls(0)[0][0])


@pytest.mark.slow
def test_a_training_fails_if_it_cannot_store_the_field(dataset, tmp_path, monkeypatch):
    monkeypatch.setenv("GWM_FEATURES", "auto")
    settings = local_settings(tmp_path)
    failing = patch("tasks.training.detector.calibration.load_model", side_effect=WeightsError("no network"))
    with failing, pytest.raises(WeightsError, match="no network"):
        train(experiment(2), dataset, None, settings, training_id="blind")
    assert not run_of(settings, "blind").model.exists()


@pytest.mark.minutes
def test_cameras_do_not_follow_a_detector_that_is_blind_on_streams(dataset, tmp_path):
    settings = local_settings(tmp_path)
    champion = train(experiment(2), dataset, None, settings, register_as="balls").reference
    promote(champion, "", settings)
    pins = pin_datasets([(dataset, None)])
    offer = partial(offer_to_cameras, "balls", champion, pins, settings, lambda: nullcontext(lambda *_: None))
    with patch.object(DetectorStream, "_sure_tracks", return_value=()):
        record = offer()
    assert (record.promoted, record.evidence.baseline) == (False, "the bundled model")
    assert {clip.challenger.objects_per_frame for clip in record.evidence.clips} == {0}
    assert all(clip.champion.objects_per_frame for clip in record.evidence.clips)
    assert find_camera_model(settings, "balls") is None
    assert offer() is None


@pytest.mark.slow
def test_it_watches_a_recording(model, tmp_path):
    video = passing_ball.write(tmp_path / "yard.mp4", balls(7)[0])
    assert len(list(gwm.watch(str(video), out=tmp_path / "out", model=model))) == len(RADII)


@pytest.mark.slow
def test_the_documented_service_tracks_without_this_package(model, tmp_path):
    export_onnx(load_model(model), location(tmp_path / "model.onnx"))
    section = (ROOT / "docs/detector.md").read_text().partition("## ONNX")[2]
    (tmp_path / "model.py").write_text(re.findall(r"```python\n(.*?)```", section, re.S)[0])
    frames, truth = balls(7)
    np.save(tmp_path / "frames.npy", frames)
    service = (  # at 2 frames/s, the plate is ready within the clip
        "import sys; sys.modules.update(gwm=None, tasks=None, pipelines=None, torch=None)\n"
        "import numpy as np; from model import track\n"
        "found, masks = zip(*track('model.onnx', np.load('frames.npy'), 2))\n"
        "np.savez('found', masks=masks[1:], rows=[np.c_[it.xyxy, it.confidence, it.tracker_id] for it in found[1:]])"
    )
    environment = {**os.environ, "ORT_DISABLE_TELEMETRY": "1"}
    subprocess.run([sys.executable, "-c", service], cwd=tmp_path, env=environment, check=True)
    found = np.load(tmp_path / "found.npz")
    rows = np.array([sorted(each, key=lambda row: row[1]) for each in found["rows"]])
    np.testing.assert_allclose(rows[..., :4], [boxes_of(regions_in(ids).values()) for ids in truth[1:]], atol=3)
    assert 0.3 < rows[..., 4].mean() <= 1
    assert (rows[..., 5] == rows[0, :, 5]).all()
    assert len(set(rows[0, :, 5])) == len(RADII)
    assert (found["masks"] & (truth[1:] > 0)).sum() > 0.7 * (found["masks"] | (truth[1:] > 0)).sum()


@pytest.mark.minutes
def test_a_killed_training_resumes_in_either_round(dataset, tmp_path):
    settings = local_settings(tmp_path)
    train(experiment(8), dataset, None, settings, training_id="whole")
    for step in (3, 5, 7):
        with pytest.raises(KeyboardInterrupt):
            train(experiment(8), dataset, None, settings, training_id="broken", on_progress=Interrupt(step))
    assert train(experiment(8), dataset, None, settings, training_id="broken").resumed_from_step == 6
    assert weights(run_of(settings, "broken")) == weights(run_of(settings, "whole"))


@pytest.mark.minutes
def test_two_workers_have_the_loss_of_one(dataset, tmp_path):
    losses = []
    for workers in (0, 2):
        settings = local_settings(tmp_path / str(workers), workers=workers)
        result = train(experiment(6), dataset, None, settings)
        losses.append([loss for _, loss in curves(settings, result.run_id)["train/loss"]])
    assert losses[1] == pytest.approx(losses[0], rel=0.01)


@pytest.mark.slow
def test_footage_without_an_object_gives_a_message_and_no_model(tmp_path):
    settings = local_settings(tmp_path)
    with pytest.raises(DatasetError, match="a detector has nothing to learn from"):
        train(experiment(2), labelled_dataset(tmp_path, num_known=0), None, settings, training_id="empty")
    assert not run_of(settings, "empty").model.exists()


@pytest.mark.slow
def test_pseudo_labels_without_ids_train_a_wider_model_from_an_earlier_one(model, tmp_path):
    older = labelled_dataset(tmp_path, has_ids=False)
    wider = train(experiment(2, "method.width=2"), older, None, local_settings(tmp_path), initial_model=model)
    frames, truth = balls(7)
    found = np.stack([each.ids for each in gwm.Predictor.from_pretrained(wider.model_uri).predict(frames, fps=10)])
    assert min(ious(found, truth)) > 0.5


@pytest.mark.parametrize("width", [1, 2])
def test_the_initial_network_computes_what_the_bundled_one_does_on_the_same_planes(width):
    frame, plate = (balls(seed)[0][0] for seed in (0, 1))
    running = RunningPlate(plate)
    running.probability[:] = 1  # so that the exposure is not matched
    running.observe(frame)
    running.spread[:] = 0.015
    features = running.features()
    features[..., [7, 8, 10, 11, 13, 14]] = 0
    features[..., 12] = 0.7
    network = FrameDetector(width).eval().requires_grad_(False)
    network.load_state_dict(network.state_from(load_state_dict(DETECTOR_NETWORK)))
    tone = torch.tensor([[running._mean, running.gain]])
    found = network.find(torch.from_numpy(frame)[None], torch.from_numpy(plate)[None], tone)
    expected = bundled_foreground().detect(torch.from_numpy(features)[None])
    torch.testing.assert_close(found.cells, expected.cells, atol=2e-3, rtol=1e-3)
    torch.testing.assert_close(found.logits, expected.logits, atol=2e-3, rtol=1e-3)


@pytest.mark.parametrize("count", [1, 2, 9, 12])
def test_the_temporal_median_is_that_of_numpy(count):
    images = np.random.default_rng(count).integers(256, size=(count, 4, 5, 3), dtype=np.uint8)
    assert np.array_equal(temporal_median(images), np.sort(images, 0)[count // 2])
