"""The wrappers and added members of ``model`` and ``tasks``, called by their old names."""

from __future__ import annotations

import hashlib
import io
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from safetensors.torch import save_file

from model.errors import InputError, WeightsError
from model.methods import build_method
from model.methods.motion import MotionConfig
from model.methods.things import ThingsConfig
from model.types import FramePair
from tasks.dataset import open_dataset
from tasks.errors import DatasetError, FootageError
from tasks.evaluation import EvaluationJob, evaluate
from tasks.evaluation.benchmarks import open_benchmark
from tasks.footage import discover
from tasks.registry import Provenance, load_model
from tasks.storage import location
from tasks.weights import GWM_MODEL
from tasks.weights.optical_flow import build_estimator
from tests.model.methods.test_dino import fetch
from tests.tasks.support.moving_square import ColourMethod, loaded, square_clip, write_davis
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.training_data import tiny_experiment, write_dataset
from tests.tasks.support.two_squares import HEIGHT, WIDTH, pictures, write_video


def test_scores_of_empty_and_of_half_right_masks() -> None:
    from model.image_metrics import score_image
    from model.metrics import region_similarity

    truth = torch.tensor([[True, True], [False, False]])
    soft = torch.tensor([[1.0, 0.0], [0.0, 0.0]])
    scores = score_image(soft, truth)
    assert (scores.accuracy, scores.j, scores.mean_absolute_error) == (0.75, 0.5, 0.25)
    assert scores.f_curve.tolist() == pytest.approx([scores.f_beta] * 254)
    empty = torch.zeros_like(truth)
    assert score_image(0 * soft, empty).j == 0
    assert region_similarity(torch.stack([empty, soft > 0]), torch.stack([empty, truth]), 0.25).tolist() == [0.25, 0.5]


def test_each_point_set_of_a_batch_is_clustered() -> None:
    from model.clustering import spectral_clusters

    groups = torch.tensor([[0, 0, 0, 1, 1, 1], [0, 1, 0, 1, 0, 1]])
    labels = spectral_clusters(torch.eye(2)[groups] + 0.01 * torch.rand(2, 6, 2), 2)
    assert torch.equal(labels != labels[:, :1], groups.bool())


def test_the_segments_reconstruct_a_flow_that_is_constant_in_each() -> None:
    from model.losses.flow_reconstruction import blended_reconstruction

    left = (torch.arange(16) < 8).float().expand(1, 12, 16)
    flow = torch.stack([3 * left, 1 - left], 1)
    assert torch.allclose(blended_reconstruction(torch.stack([left, 1 - left], 1), flow), flow, atol=0.01)


def test_masks_between_keyframes_are_interpolated() -> None:
    from model.video.stages.motion_segmentation import interpolate_frames

    masks = interpolate_frames(lambda index: torch.full((1, 1), float(index)), 2, 4, 2)
    assert [mask.item() for mask in masks] == [0, 0.5, 1, 1]


def test_affinities_have_the_given_floor() -> None:
    from model.merging import affinity_matrix

    assert affinity_matrix(torch.eye(2)[None], floor=0.25).tolist() == [[[1, 0.25], [0.25, 1]]]


def test_a_wrong_hash_is_refused(tmp_path: Path) -> None:
    from model.weights import check_sha256

    (tmp_path / "weights").write_bytes(b"1")
    check_sha256(tmp_path / "weights", hashlib.sha256(b"1").hexdigest().upper())
    with pytest.raises(WeightsError, match="expected 00"):
        check_sha256(tmp_path / "weights", "00")


def test_the_flags_of_methods() -> None:
    configs = [MotionConfig(), ThingsConfig()]
    assert [(config.takes_flow, config.knows_things) for config in configs] == [(True, False), (False, True)]
    assert not configs[0].has_coarse_masks
    assert build_method(configs[0]).sees_flow
    assert build_method(tiny_experiment().method).learns_alone


def test_a_spool_is_appended_to_and_read() -> None:
    from tasks.probability_spool import ProbabilitySpool

    spool = ProbabilitySpool()
    assert spool.num_segments == 0
    spool.append(torch.eye(3)[:, None])
    assert (spool.num_frames, spool.num_segments) == (1, 3)
    assert torch.equal(spool.read(0), torch.eye(3)[:, None])


def test_questions_about_a_dataset(tmp_path: Path) -> None:
    from pipelines.datasets import describe_versions
    from tasks.catalog import is_present, newest_version, published_frames
    from tasks.dataset import list_clips
    from tasks.dataset.masks import whole_masks
    from tasks.held_out import held_out_part, training_part
    from tasks.stored_rows import shard_of_frame

    assert newest_version(str(tmp_path)) is None
    uri = write_dataset(tmp_path, num_frames=(4, 5, 6))
    snapshot = open_dataset(uri)
    video = snapshot.videos[0]
    assert (newest_version(uri), len(describe_versions(uri))) == (0, 1)
    assert (is_present(uri, video.video_id), is_present(uri, "other")) == (True, False)
    assert published_frames(uri, [video.video_id, "other"], video.recipe) == {video.video_id: video.num_frames}
    assert list_clips(uri) == (snapshot.pin, snapshot.clips)
    assert list(whole_masks(uri)) == []
    assert shard_of_frame(video.clips[0], 3).first_frame == 3
    assert len(training_part(snapshot, 30).videos) + len(held_out_part(snapshot, 30).videos) == 3
    with pytest.raises(DatasetError, match="held out at 100 %"):
        training_part(snapshot, 100)


def test_a_container_is_recognised_and_checked(tmp_path: Path) -> None:
    from tasks.video_container import check_complete, sniff_container

    content = write_video(tmp_path / "clip.mkv", 4).read_bytes()
    container = sniff_container(content[:16])
    check_complete(io.BytesIO(content), container)
    with pytest.raises(FootageError, match="shorter than its header"):
        check_complete(io.BytesIO(content[: len(content) // 2]), container)
    with pytest.raises(FootageError, match="begins with"):
        sniff_container(b"no video at all")


def test_a_bucket_is_reached_by_its_name(s3_bucket: str) -> None:
    from tasks.s3 import arrow_filesystem, delta_options, require_answer

    bucket, _, prefix = s3_bucket.removeprefix("s3://").partition("/")
    (location(s3_bucket) / "file").write_bytes(b"123")
    require_answer(bucket)
    assert arrow_filesystem(bucket).get_file_info(str(Path(bucket, prefix, "file"))).size == 3
    assert delta_options(bucket)["aws_conditional_put"] == "etag"


def test_a_location_lists_names_and_reads_lines(tmp_path: Path) -> None:
    (tmp_path / "folder").mkdir()
    (tmp_path / "file").write_text("a\nb\n")
    folder = location(tmp_path)
    assert (list(folder.file_names()), list(folder.folder_names())) == (["file"], ["folder"])
    assert list((folder / "file").read_lines()) == ["a", "b"]


def test_a_checkpoint_is_saved_and_old_ones_are_deleted(tmp_path: Path) -> None:
    from tasks.checkpoint import list_checkpoint_steps, save_checkpoint
    from tasks.optimiser import build_optimiser
    from tasks.train_step import SkipCounter

    experiment = tiny_experiment()
    method = build_method(experiment.method)
    optimiser = build_optimiser(module=method, config=experiment.optimisation)
    parts = {"method": method, "optimiser": optimiser, "experiment": experiment, "provenance": Provenance()}
    for step in (1, 2):
        saved = save_checkpoint(
            location(tmp_path), step=step, state=SkipCounter(total=3).to_json(), num_kept=1, **parts
        )
    assert list(list_checkpoint_steps(location(tmp_path))) == [2]
    assert SkipCounter.from_json(saved.state) == SkipCounter(total=3)


def test_learning_rates() -> None:
    from tasks.adapt import adaptation_rate
    from tasks.optimiser import parameter_groups

    network = torch.nn.ModuleDict({"backbone": torch.nn.Linear(1, 1), "head": torch.nn.Linear(1, 1)})
    groups = parameter_groups(torch.nn.ModuleDict({"network": network}), 0.0, 0.1)
    slow = [each for group in groups if group["rate_factor"] == 0.1 for each in group["params"]]
    assert set(slow) == set(network["backbone"].parameters())
    config = tiny_experiment().optimisation
    assert adaptation_rate(config) < adaptation_rate(config, "full") == config.learning_rate


def test_images_and_masks() -> None:
    from tasks.clip_writer import encode_png
    from tasks.pictures import contact_strip
    from tasks.review.pixels import spot
    from tasks.segmentation.motion.surroundings import put_back

    image = np.arange(12, dtype=np.uint8).reshape(2, 2, 3)
    assert np.array_equal(cv2.imdecode(np.frombuffer(encode_png(image), np.uint8), cv2.IMREAD_COLOR), image)
    strip = contact_strip([image, image], height=2, gap_px=1, background=(9, 9, 9))
    assert np.array_equal(strip, np.concatenate([image, np.full((2, 1, 3), 9), image], axis=1))
    with pytest.raises(InputError, match="at least one"):
        contact_strip([])
    assert spot((1, 1), (3, 3), 1).tolist() == [[False, True, False], [True] * 3, [False, True, False]]
    assert put_back(torch.ones(1, 1), torch.tensor([0.5, 0.0, 1.0, 1.0]), (4, 8)).sum(0).tolist() == [0] * 4 + [4] * 4


def test_only_a_worker_with_a_network_for_flow_or_training_needs_a_whole_gpu() -> None:
    from tasks.segmentation import needs_of_clip

    assert needs_of_clip("dis").gpu < needs_of_clip("raft-small").gpu == needs_of_clip(None, trains=True).gpu == 1


def test_the_counts_of_an_ingest() -> None:
    from tasks.ingest import IngestSummary, VideoOutcome

    outcomes = (VideoOutcome(source="", clip="", status=it, reason="", explanation="") for it in ["skipped"] * 2)
    summary = IngestSummary(version=0, videos=tuple(outcomes), ignored_files={})
    assert (summary.num_skipped, summary.num_ingested) == (2, 0)


def test_files_are_written_by_a_callback(tmp_path: Path) -> None:
    from tasks.local_files import link_new, write_whole

    assert link_new(tmp_path / "file", lambda stream: stream.write(b"1"))
    assert not link_new(tmp_path / "file", lambda stream: stream.write(b"2"))
    assert (tmp_path / "file").read_bytes() == b"1"
    write_whole(tmp_path / "file", lambda stream: stream.write(b"3"))
    assert (tmp_path / "file").read_bytes() == b"3"


def test_a_dataset_is_vacuumed_and_verified(tmp_path: Path) -> None:
    from tasks.vacuum import vacuum
    from tasks.verify import verify_shards

    snapshot = open_dataset(write_dataset(tmp_path, num_frames=(4,)))
    (snapshot.frames / "orphan.parquet").write_bytes(b"123")
    assert vacuum(snapshot.uri).num_spared == 1
    report = vacuum(snapshot.uri, older_than_hours=0)
    assert (report.num_removed, report.num_bytes, report.paths) == (1, 3, ("frames/orphan.parquet",))
    assert verify_shards(snapshot, lambda *_: None) == ()
    (snapshot.frames / snapshot.videos[0].shards[0].path).delete()
    assert len(verify_shards(snapshot, lambda *_: None)) == 1


def test_a_recipe_is_kept_from_a_dataset(tmp_path: Path) -> None:
    from pipelines.ingest import make_policy
    from pipelines.recipe import RecipeRequest, choose_recipe

    dataset = write_dataset(tmp_path, num_frames=(8,), gaps=(3, -3))
    assert choose_recipe.fn(RecipeRequest(kept_from=dataset)).gaps == (3, -3)
    assert choose_recipe.fn(RecipeRequest(gaps="1,-1")).gaps == (1, -1)
    assert make_policy(True, ["corrupt"], 2, None).retry == ("corrupt",)


@pytest.mark.slow
def test_footage_is_segmented_by_a_loaded_model(tmp_path: Path) -> None:
    from tasks.segment import SegmentOptions, segment
    from tasks.segment_clip import ClipOptions

    video = write_video(tmp_path / "clip.mp4", 6)
    options = SegmentOptions(clip=ClipOptions(flow_max_side=128), crf="gwm")
    model = loaded(ColourMethod((HEIGHT, WIDTH)))
    segment([str(video)], model, tmp_path / "out", estimator=build_estimator("dis"), options=options)
    mask = cv2.imread(str(min((tmp_path / "out/clip/masks").iterdir())), cv2.IMREAD_GRAYSCALE) > 0
    red = pictures(6)[1][0]
    assert (mask & red).sum() > 0.9 * (mask | red).sum()


@pytest.mark.slow
def test_a_method_is_adapted_and_its_roles_are_counted(tmp_path: Path) -> None:
    from tasks.adapt import AdaptationOptions, ClipAdapter, adapt_method
    from tasks.segment_roles import find_roles

    experiment = tiny_experiment()
    method = build_method(experiment.method).eval()
    adapter = ClipAdapter(method, experiment, build_estimator("dis"), AdaptationOptions(num_steps=2))
    _, record = adapter.adapt(discover([str(write_video(tmp_path / "clip.mp4", 4))]).items[0])
    assert record.num_steps == 2
    sample = method.prepare(
        FramePair(image=torch.zeros(3, 32, 56, dtype=torch.uint8), flow=torch.randn(2, 32, 56), gap=1)
    )
    adapted = adapt_method(method, [sample], experiment.optimisation, 1)
    assert not all(map(torch.equal, adapted.parameters(), method.parameters()))
    pin = open_dataset(write_dataset(tmp_path / "dataset")).pin
    assert find_roles(method, [pin], held_out_percent=0).num_clips == 3


def test_a_refiner_moves_a_mask_to_the_edge() -> None:
    from tasks.refine import build_refiner
    from tasks.segment_clip import native_mask
    from tasks.segmentation.motion.surroundings import cut

    image = np.zeros((32, 32, 3), np.uint8)
    image[:, 16:] = 255
    soft = torch.where(torch.arange(32) >= 14, 0.7, 0.3).expand(32, 32).contiguous()
    assert np.array_equal(build_refiner("gwm").masks(image, soft[None])[0], image[..., 0] > 0)
    assert build_refiner(None) is None
    assert native_mask(torch.eye(2)[:, None], [1], (1, 4)).tolist() == [[False, False, True, True]]
    assert cut(image, torch.tensor([0.5, 0.0, 1.0, 1.0])).all()


def test_patch_features_are_built_from_a_file(tmp_path: Path) -> None:
    from tasks.weights.features import build_patch_features

    save_file(state := fetch(), tmp_path / "tiny.safetensors")
    network = build_patch_features(str(tmp_path / "tiny.safetensors"))
    assert torch.equal(network.vit.pos_embed, state["pos_embed"])
    assert network(torch.zeros(1, 3, 32, 32), (2, 3)).shape == (1, 64, 2, 3)


@pytest.mark.slow
def test_an_evaluation_is_written_as_scores_and_a_page(tmp_path: Path) -> None:
    from pipelines.scoring import write_scores

    benchmark = open_benchmark("davis16", str(write_davis(tmp_path / "davis", {"square": square_clip(4)})))
    evaluation = evaluate(EvaluationJob(model_uri=saved_model(tmp_path / "model")), benchmark)
    page = write_scores(evaluation, str(tmp_path / "scores.json"), str(tmp_path / "report"))
    assert "square" in location(page).read_bytes().decode()
    assert "square" in (tmp_path / "scores.json").read_text()


@pytest.mark.usefixtures("pretrained_weights")
def test_a_model_alone_segments_an_image() -> None:
    from model.video.cues.trained import segment_image

    image = np.full((128, 224, 3), 128, np.uint8)
    image[40:80, 60:120] = 230, 20, 20
    found = segment_image(load_model(str(GWM_MODEL)).method, image).numpy() > 0.5
    truth = image[..., 1] == 20
    assert (found & truth).sum() / (found | truth).sum() > 0.5
