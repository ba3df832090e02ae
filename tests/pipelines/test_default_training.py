"""The default training through both flows, on a tiny ViT and with a teacher that only these tests know."""

import os
import re
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch

import gwm
from model.methods import build_method
from model.video.chunk import ChunkResult, Pipeline
from model.video.presets import PredictorConfig
from model.video.spool import ProbabilitySpool
from model.video.tracking.identities import ChunkTracks
from model.weights import fit_state_dict, load_state_dict
from pipelines.resolve import Retraining, TrainingRequest, resolve
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.train import refine_model, train_gwm
from tasks.base.errors import ConfigError, DatasetError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.keyframes import evict
from tasks.dataset.publish import publish
from tasks.experiment.config import load_experiment
from tasks.labelling import label_datasets
from tasks.prediction.spec import PredictorSpec
from tasks.promotion.ledger import apply_gate
from tasks.registry.model_files import read_model_files
from tasks.registry.registry import register_model
from tasks.registry.versions import find_version
from tasks.segmentation.dataset import segment_dataset
from tasks.storage.location import location
from tasks.training import plans
from tasks.training.data.selection import held_out
from tasks.training.data.teachers import TEACHERS, teacher_key
from tasks.training.driver.continuation import can_fine_tune, hold_out, inherited_overrides
from tasks.training.driver.train import train
from tasks.training.plans import plan_training
from tasks.training.state.run_folder import RunFolder, Training
from tasks.weights.bundled import GWM_MODEL
from tests.tasks.promotion.test_decide import gains
from tests.tasks.support.checkpoints import save_small_vit
from tests.tasks.support.training_data import square_of, textured_frame, write_clip, write_dataset

KNOWN_BACKBONE = f"method.dino.features_sha256={64 * 'a'}"  # so that none is downloaded


@dataclass(frozen=True, kw_only=True)
class RedTeacher(Pipeline):
    """Finds the red square, and is unsure about a halo of ``halo_px`` around it."""

    halo_px: int = 0

    def segment(self, images, frame_rate, networks, observer):
        red = torch.from_numpy(np.stack([image[..., 0].astype(int) - image[..., 2] > 95 for image in images])).float()
        masks = red.maximum(0.55 * torch.nn.functional.max_pool2d(red, 2 * self.halo_px + 1, 1, self.halo_px))
        tracks = ChunkTracks(ids=(masks > 0.5).byte().numpy(), confidence={1: 1.0}, embeddings={})
        return ChunkResult(segments=ProbabilitySpool(masks), tracks=tracks)


@pytest.fixture
def tiny(tmp_path, monkeypatch):
    """Return the overrides of a small training."""
    for name, halo_px in (("exact", 0), ("halo", 3)):
        monkeypatch.setitem(TEACHERS, name, PredictorConfig(name=name, pipeline=RedTeacher(halo_px=halo_px)))
    vit = save_small_vit(tmp_path / "vit.safetensors")
    dino = [f"method.dino.{each}" for each in (f"features={vit}", "channels=64", "blocks=[1]", "dropout=0")]
    return [*dino, "method.image_size=[96,160]", "teacher.preset=halo", "optimisation.learning_rate=0.02"]


def cache_of(dataset):
    return {file: file.stat().st_mtime_ns for file in Path(dataset, "keyframes").rglob("*.safetensors")}


@pytest.mark.slow
def test_the_cache_is_filled_once_and_shared_between_methods(tiny, tmp_path):
    dataset = write_dataset(tmp_path / "dataset", num_frames=(20,), gaps=(2,))
    settings = load_settings()
    config = load_experiment("gwm", EXPERIMENTS, [*tiny, "method.num_patches=240"])
    assert label_datasets(config, [open_dataset(dataset).pin], settings) == 20
    first = cache_of(dataset)
    assert {int(file.name.split("-")[-2]) for file in first} == {0, 8}  # keyframe 16 is held out

    publish(dataset, write_clip(Path(dataset), 1, 12, ()))  # without optical flow
    segmented = segment_dataset(dataset, PredictorSpec(preset=TEACHERS["halo"]), settings)
    assert (segmented.num_made, segmented.num_there) == (1, 1)
    assert label_datasets(config, [open_dataset(dataset).pin], settings) == 0  # its masks are the pseudo-labels
    second = cache_of(dataset)
    assert (len(second), first.items() <= second.items()) == (6, True)

    short = [*tiny, "teacher.mask_weight=1", "optimisation.num_steps=2", "optimisation.global_batch_size=2"]
    for preset in ("amd_dinov2", "imas_dinov2"):
        other = load_experiment(preset, EXPERIMENTS, [*short, "refinement.crf_first=false"])
        result = train(other, dataset, None, settings)
        assert result.metrics["train/teacher_masks"] > 0
        roles = read_model_files(result.model_uri).roles
        assert (roles.rule, roles.object_segment) == ("fixed", other.method.num_segments - 1)  # in every clip
    for file in second:
        file.write_bytes(b"cut off")
    with pytest.raises(DatasetError, match="is damaged: the next training computes it again"):
        train(config, dataset, None, settings)


@pytest.mark.slow
def test_damaged_pseudo_labels_keyframes_and_leases_are_made_again(tiny, tmp_path):
    dataset = write_dataset(tmp_path / "dataset", num_frames=(20,), gaps=(2,))
    given = load_experiment("gwm", EXPERIMENTS, tiny), [open_dataset(dataset).pin], load_settings()
    label_datasets(*given)
    (labels,) = Path(dataset).glob("pseudo_labels/*/*.npz")
    whole = {file: file.read_bytes() for file in (labels, *cache_of(dataset))}
    _, truncated, altered, intact, _ = whole
    written = intact.stat().st_mtime_ns
    truncated.write_bytes(whole[truncated][:-9])
    altered.write_bytes(whole[altered][:-9] + b"overwrite")
    labels.write_bytes(whole[labels][:300] + b"damage" + whole[labels][306:])
    Path(dataset, "keyframes/leases/other.json").write_text('{"until": "20')
    assert label_datasets(*given) == 20
    assert {file: file.read_bytes() for file in whole} == whole
    assert intact.stat().st_mtime_ns == written


@pytest.mark.minutes(cpu=2)
def test_two_workers_have_the_loss_of_one_although_some_pseudo_labels_are_empty(tiny, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.tasks.support.training_data.frame_of", textured_frame)  # whose first frame is empty
    dataset = write_dataset(tmp_path / "dataset", num_frames=(20, 20), gaps=(2,))
    tiny += ["teacher.preset=no-features-quick"]  # which the workers know
    config = load_experiment(
        "gwm", EXPERIMENTS, [*tiny, "optimisation.num_steps=6", "optimisation.global_batch_size=4"]
    )
    label_datasets(config, [open_dataset(dataset).pin], load_settings())
    losses = []
    for count in (0, 2):
        settings = load_settings().model_copy(update={"train_workers": count, "ray_cpus": 2})
        losses.append(train(config, dataset, None, settings, training_id=f"w{count}").metrics["train/teacher_masks"])
    assert losses[1] == pytest.approx(losses[0], rel=1e-3)


@pytest.mark.minutes
@pytest.mark.usefixtures("prefect_server")
def test_a_refinement_labels_new_footage_and_gets_a_verdict(tiny, tmp_path):
    dataset = write_dataset(tmp_path / "dataset", num_frames=(12,), gaps=(2,))
    model = train_gwm(dataset, "gwm_dinov2", overrides=[*tiny, "teacher.mask_weight=1", "optimisation.num_steps=2"])
    publish(dataset, write_clip(Path(dataset), 1, 12, (2,)))
    assert "of 2 clips" in refine_model(model["model"], dataset)["verdict"]
    assert len(cache_of(dataset)) == 4


@pytest.mark.slow
def test_segmenting_skips_what_a_concurrent_training_has_labelled(tiny, tmp_path):
    dataset = write_dataset(tmp_path / "dataset", num_frames=(6, 7), gaps=(2,))
    settings = load_settings()
    config = load_experiment("gwm", EXPERIMENTS, tiny)
    pins = [open_dataset(dataset).pin]
    labelled = []
    spec = PredictorSpec(preset=TEACHERS["halo"])
    found = segment_dataset(
        dataset, spec, settings, on_clip=lambda *_: labelled.append(label_datasets(config, pins, settings))
    )
    assert (found.num_made, found.num_there, found.num_frames + sum(labelled)) == (1, 1, 13)


@pytest.mark.parametrize(
    "override",
    ["method.starts_from_bundled=false", "method.dino.blocks=[6,12]", f"method.dino.features_sha256={64 * 'a'}"],
)
def test_the_bundled_head_starts_only_its_own_architecture(override):
    default, changed = (plan_training(load_experiment("gwm", EXPERIMENTS, each)) for each in ([], [override]))
    assert default.bundled().experiment.teacher == default.experiment.teacher
    assert changed.bundled() is None


def test_only_old_unused_keyframes_beyond_the_bound_are_evicted(tmp_path):
    for age in range(5):
        (file := tmp_path / str(age)).touch()
        os.utime(file, (0, file.stat().st_mtime - 60_000 * age))
    for num_kept, left in ((3, "012"), (0, "01")):
        evict(location(tmp_path).list(), num_kept)
        assert "".join(sorted(file.name for file in tmp_path.iterdir())) == left


def configure(overrides, pins):
    request = TrainingRequest(datasets=[(pins[0].uri, 0)], preset="gwm", overrides=[KNOWN_BACKBONE, *overrides])
    return resolve(request, load_settings()).stages[0]


def test_steps_grow_with_the_footage_unless_they_are_named(tmp_path):
    pins = (open_dataset(write_dataset(tmp_path, num_frames=(20, 20), gaps=(2,))).pin,)
    for given, steps in (([], 3200), (["teacher.max_frames=20"], 1600), (["optimisation.num_steps=7"], 7)):
        assert configure(["teacher.steps_per_keyframe=800", *given], pins).optimisation.num_steps == steps


def test_steps_are_counted_in_samples_except_in_an_unfinished_run_of_an_earlier_release(tmp_path):
    pins = (open_dataset(write_dataset(tmp_path / "dataset", num_frames=(20, 20), gaps=(2,))).pin,)
    given = ["teacher.steps_per_keyframe=800", "optimisation.global_batch_size=32"]
    assert configure(given, pins).optimisation.num_steps == 800
    earlier = load_experiment("gwm", EXPERIMENTS, [KNOWN_BACKBONE, *given, "optimisation.num_steps=3200"])
    record = Training(experiment=earlier, datasets=pins).record()
    del record["dataset_contents"]
    RunFolder(root=location(load_settings().runs_root) / "gwm-v0-0123456789ab").write("training", record)
    assert configure(given, pins) == earlier


def test_a_smaller_training_spares_the_keyframes_that_another_has_leased(tiny, tmp_path):
    dataset = write_dataset(tmp_path / "dataset", num_frames=(6, 7), gaps=(2,))
    pins = [open_dataset(dataset).pin]
    label_datasets(load_experiment("gwm", EXPERIMENTS, tiny), pins, load_settings())
    for file in cache_of(dataset):
        os.utime(file, (0, 0))
    small = load_experiment("gwm", EXPERIMENTS, [*tiny, "teacher.max_frames=1"])
    label_datasets(small, pins, load_settings())
    assert len(cache_of(dataset)) == 4
    for lease in Path(dataset, "keyframes/leases").iterdir():
        lease.write_text(re.sub(r'"until": "\d+', '"until": "2000', lease.read_text()))
    label_datasets(small, pins, load_settings())
    assert len(cache_of(dataset)) == 2


def test_a_teachers_key_follows_its_settings(tiny, monkeypatch):
    before = teacher_key("halo")
    monkeypatch.setitem(TEACHERS, "halo", TEACHERS["halo"].with_settings(halo_px=4))
    assert teacher_key("halo") != before


@pytest.mark.parametrize(
    ("preset", "override", "message"),
    [
        ("gwm", "teacher.mask_weight=0", "gwm_dinov2"),
        ("gwm", "teacher.preset=x", "one of default"),
        ("imas", "teacher.mask_weight=1", "flow_back"),
    ],
)
def test_settings_that_exclude_each_other_are_explained(preset, override, message):
    with pytest.raises(ConfigError, match=message):
        plan_training(load_experiment(preset, EXPERIMENTS, [override]))


def test_a_champion_keeps_its_settings_and_its_held_out_videos(tmp_path):
    given = ["method.num_segments=5", "optimisation.learning_rate=1e-5", "data.held_out_percent=27"]
    preset, trained = (load_experiment("gwm_dinov2", EXPERIMENTS, each) for each in ([], given))
    assert load_experiment("gwm_dinov2", EXPERIMENTS, inherited_overrides(trained, preset)) == trained
    dataset = open_dataset(write_dataset(tmp_path, num_frames=(3,) * 4))
    assert hold_out(preset, trained, dataset) == [("data.held_out_percent", 27)]


def test_a_champion_with_frozen_convolutions_is_followed_by_a_training_from_the_bundled_head():
    preset = load_experiment("gwm", EXPERIMENTS)
    champion = load_experiment("gwm", EXPERIMENTS, ["method.dino.decoder=upsampling", "optimisation.seed=7"])
    wanted = load_experiment("gwm", EXPERIMENTS, inherited_overrides(champion, preset))
    assert (wanted.method, wanted.optimisation.seed) == (preset.method, 7)
    assert not can_fine_tune(champion, wanted)
    assert plan_training(wanted).bundled().experiment.method.dino.decoder == "upsampling"


def test_a_training_starts_less_confident_than_the_bundled_head_and_a_retraining_as_its_champion():
    plan = plan_training(load_experiment("gwm", EXPERIMENTS))
    method = build_method(plan.experiment.method)
    bundled = load_state_dict(GWM_MODEL / "model.safetensors")
    fit_state_dict(method, plan.starting_state(method, bundled), source="bundled")
    tokens = torch.randn(100, 768, generator=torch.Generator().manual_seed(0))
    before = (tokens @ bundled["network.embed.weight"].float().T + bundled["network.embed.bias"]).softmax(1).max(1)
    after = method.network.embed(tokens).softmax(1).max(1)
    assert torch.equal(after.indices, before.indices)
    assert (after.values < before.values).all()
    torch.testing.assert_close(plan.starting_state(method, method.state_dict()), method.state_dict())


def test_a_retraining_never_holds_out_all_videos(tmp_path):
    unlucky = held_out(open_dataset(write_dataset(tmp_path, num_frames=(3,) * 8)), 33)
    assert unlucky.videos
    assert hold_out(load_experiment("debug", EXPERIMENTS), None, unlucky) == [("data.held_out_percent", 0)]


@pytest.mark.minutes(cpu=3)
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("prefect_server", "pretrained_weights")
def test_a_first_model_that_one_clip_cannot_show_to_be_no_worse_is_not_the_champion(tiny, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.tasks.support.training_data.frame_of", textured_frame)
    dataset = write_dataset(tmp_path / "dataset", num_frames=(20,), gaps=(2,))
    settings = load_settings()
    tiny += [
        "method.num_patches=240",
        "method.flow_size=[48,80]",
        "optimisation.global_batch_size=4",
        "optimisation.num_steps=60",
    ]
    monkeypatch.setattr(plans, "labelled_windows", sampled := Mock(wraps=plans.labelled_windows))
    first = train_gwm(dataset, overrides=[*tiny, "teacher.preset=exact"], register_as="cats")
    assert sampled.call_count == 1
    assert first["decision"].startswith("not promoted: no measurable difference from the default pipeline")
    assert Path(first["page"]).read_text().count("<img") == 3 + 3  # of the video, and of a single image
    assert find_version("models:/cats@champion", settings).reference != first["registered"]
    champion = find_version(first["registered"], settings)
    retraining = TrainingRequest(
        datasets=[(dataset, 0)], retraining=Retraining(name="cats", champion=champion.reference)
    )
    assert resolve(retraining, settings).stages[0].teacher.preset == "exact"

    loser = register_model(settings, name="dogs", run_id=champion.run_id).reference
    apply_gate(loser, None, gains(-0.1, -0.1, champion_is_teacher=True), None, "first model", settings)
    frames = [textured_frame(0, index) for index in range(16)]
    with_champion, without = (gwm.segment(frames, model=model) for model in ("models:/dogs@champion", None))
    assert np.any(without.masks)
    assert np.array_equal(with_champion.masks, without.masks)

    truth = np.zeros(frames[0].shape[:2], bool)
    truth[square_of(8)] = True
    for footage, index in (([frames[8]], 0), (frames, 8)):
        mask = gwm.segment(footage, model=champion.reference).masks[index]
        assert (mask & truth).sum() / (mask | truth).sum() > 0.7, len(footage)


@pytest.mark.parametrize(("num_frames", "is_little"), [((20,), True), ((80,) * 5, False)])
def test_very_little_footage_gets_a_warning(num_frames, is_little, tmp_path):
    pins = [open_dataset(write_dataset(tmp_path, num_frames=num_frames, gaps=())).pin]
    warning = plan_training(load_experiment("gwm", EXPERIMENTS)).warning(pins)
    assert ("may be worse than the default pipeline on other footage" in (warning or "")) == is_little
