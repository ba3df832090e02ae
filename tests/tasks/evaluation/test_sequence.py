"""One sequence or still image against known masks, the DAVIS tool's recorded numbers and tables made by hand."""

from __future__ import annotations

import csv
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError as ModelInputError
from model.foreground.choose import SegmentRoles
from model.foreground.evidence import ClipEvidence, all_groupings
from model.methods import build_method
from model.methods.amd import AmdConfig
from model.methods.base import AnySizeSegmenter
from model.methods.gwm import GwmConfig
from model.metrics.image import score_image
from model.optical_flow.dis import DisEstimator
from model.types import Segmentation
from model.video.predictor import VideoPredictor
from model.video.refinement import CrfRefinement, View
from tasks.base.errors import InputError
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.benchmarks.types import BenchmarkSequence
from tasks.evaluation.job import at_network_size, choose_network_size
from tasks.evaluation.page import worst_frames
from tasks.evaluation.scores import (
    BORDER_RULE,
    GROUND_TRUTH_PER_FRAME,
    GROUND_TRUTH_PER_IMAGE,
    LABEL_FREE,
    ONE_SEGMENT,
    ORACLE_PER_CLIP,
    ORACLE_PER_FRAME,
    ORACLE_PER_IMAGE,
)
from tasks.evaluation.sequence import choose_groupings, evaluate_sequence, score_rules
from tests.model.video.support import predictor_of
from tests.shared import DAVIS, GOLDEN, shared_or_skip
from tests.tasks.support.moving_square import ColourMethod, square_clip, write_davis
from tests.tasks.support.small_images import write_images

VIDEO_CHOICES = {LABEL_FREE, GROUND_TRUTH_PER_FRAME, ORACLE_PER_CLIP, ORACLE_PER_FRAME}
STILL_CHOICES = {LABEL_FREE, BORDER_RULE, GROUND_TRUTH_PER_IMAGE, ORACLE_PER_IMAGE}


def sequence_of(root: Path, masks: list[np.ndarray | None] | None = None, num_frames: int = 10) -> BenchmarkSequence:
    frames, known = square_clip(num_frames)
    return open_benchmark("davis16", str(write_davis(root, {"dog": (frames, masks or known)}))).sequences[0]


@pytest.fixture
def still(tmp_path: Path) -> BenchmarkSequence:
    """Of 41x33 pixels, which neither 16 nor 32 divides; PNG, so that the object is of one colour."""
    write_images(tmp_path, "ecssd", ["a"], height=41, width=33, extension="png")
    return open_benchmark("ecssd", str(tmp_path)).sequences[0]


@pytest.mark.slow
def test_a_known_object_scores_near_one_without_labels(tmp_path: Path) -> None:
    segmenter = predictor_of(ColourMethod(), DisEstimator("ultrafast"))
    result = evaluate_sequence(segmenter, sequence_of(tmp_path), num_pictured=3)
    scores = result.scores
    assert (scores.name, scores.num_frames, scores.size, scores.frames) == ("dog", 10, (72, 96), tuple(range(10)))
    assert (scores.foreground, scores.rule) == ((1,), "motion")
    assert set(scores.choices) == VIDEO_CHOICES
    j = scores.values("J", LABEL_FREE)
    assert min(j) > 0.9
    assert min(scores.values("F", LABEL_FREE)) > 0.9
    assert scores.values("J", GROUND_TRUTH_PER_FRAME) == j  # colours merge the two halves of the background
    assert set(scores.rules) == {"motion", "appearance", "border"}
    assert list(scores.rules["motion"]) == j  # the rule that decided
    titles = ["frame", "optical flow", "segments", "label-free foreground", "annotation"]
    for row in result.rows:
        last = row.frame == 9  # it has no next frame to flow to
        assert list(row.tiles) == [title for title in titles if not (last and title == "optical flow")]
        assert row.measures["J"] == j[row.frame]


@pytest.mark.slow
def test_portrait_frames_score_as_they_are_with_amd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """AMD's released code turns portrait frames, but not their annotations. Here its network sees what is red."""

    def logits_of_red(images: Tensor) -> tuple[Tensor, Tensor]:
        red = (images[:, :1] - images[:, 1:].mean(1, keepdim=True)) / 255
        inside = F.avg_pool2d(20 * (red - 0.3), 8)
        return torch.cat([0 * inside, inside, inside.expand(-1, 3, -1, -1) - 20], dim=1), inside

    amd = build_method(AmdConfig(width_divisor=16))
    monkeypatch.setattr(amd.network, "forward", logits_of_red)
    root = write_davis(tmp_path, {"dog": square_clip(6, height=96, width=72)})
    (sequence,) = open_benchmark("davis16", str(root)).sequences
    roles = SegmentRoles(num_clips=1, num_foreground=(0, 1, 0, 0, 0), object_segment=0)
    result = evaluate_sequence(predictor_of(amd, DisEstimator("ultrafast"), roles=roles), sequence, num_pictured=1)
    scores = result.scores
    assert (scores.size, scores.foreground) == ((96, 72), (1,))
    assert min(scores.values("J", LABEL_FREE)) > 0.85
    assert {frame.segments for frame in scores.choices[ONE_SEGMENT]} == {(0,)}  # here the scene
    assert max(scores.values("J", ONE_SEGMENT)) < 0.2
    assert all("flow of the segments" in row.tiles for row in result.rows if row.frame < 5)


def test_oracles_bound_the_other_choices(tmp_path: Path) -> None:
    coarse = predictor_of(ColourMethod((9, 12)), None)  # so that the choices differ from perfect
    scores = evaluate_sequence(coarse, sequence_of(tmp_path), num_pictured=0).scores
    best = np.array(scores.values("J", ORACLE_PER_FRAME))
    assert all((best >= scores.values("J", choice)).all() for choice in VIDEO_CHOICES)
    assert np.mean(scores.values("J", ORACLE_PER_CLIP)) >= np.mean(scores.values("J", LABEL_FREE))


class Replay:
    """Returns recorded masks, in order, as two certain segments of native size."""

    num_segments = 2

    def __init__(self, masks: list[Path]) -> None:
        self.masks = list(masks)

    def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
        taken = self.masks[: len(images)]
        self.masks = self.masks[len(images) :]
        inside = torch.stack([torch.from_numpy(cv2.imread(str(p), cv2.IMREAD_GRAYSCALE) > 0).float() for p in taken])
        return Segmentation(probabilities=torch.stack([1 - inside, inside], dim=1))


@pytest.mark.slow
def test_scores_equal_the_recorded_davis_tool() -> None:
    recorded = shared_or_skip(GOLDEN / "davis_metrics")
    name = "scooter-black"
    sequence = open_benchmark("davis16", str(shared_or_skip(DAVIS)), [name]).sequences[0]
    replay = Replay(sorted((recorded / name).glob("*.png")))
    scores = evaluate_sequence(predictor_of(replay, None), sequence, num_pictured=0).scores
    assert scores.foreground == (1,)
    with (recorded / "per_frame.csv").open() as file:
        rows = [row for row in csv.DictReader(file) if row["sequence"] == name]
    np.testing.assert_allclose(scores.values("J", LABEL_FREE), [float(row["J"]) for row in rows], atol=1e-9)
    np.testing.assert_allclose(scores.values("F", LABEL_FREE), [float(row["F"]) for row in rows], atol=1e-6)


def test_only_annotated_frames_are_scored(tmp_path: Path) -> None:
    _, masks = square_clip(8)
    sparse = [mask if index % 2 else None for index, mask in enumerate(masks)]
    scores = evaluate_sequence(predictor_of(ColourMethod(), None), sequence_of(tmp_path, sparse, 8)).scores
    assert scores.frames == (1, 3, 5, 7)
    assert len(scores.values("J", LABEL_FREE)) == 4


def test_choices_on_a_table_made_by_hand() -> None:
    assert len(all_groupings(3)) == 6  # (0,) (1,) (2,) (0,1) (0,2) (1,2)
    table = np.array([[0.1, 0.6, 0.2, 0.0, 0.0, 0.9], [0.1, 0.7, 0.8, 0.0, 0.0, 0.2], [0.3, 0.5, 0.4, 0.0, 0.0, 0.6]])
    merged = np.array([[0, 5], [0, 5], [1, 4]])
    assert {name: value.tolist() for name, value in choose_groupings(table, 2, merged).items()} == {
        LABEL_FREE: [2, 2, 2],
        GROUND_TRUTH_PER_FRAME: [5, 5, 1],
        ORACLE_PER_CLIP: [1, 1, 1],
        ORACLE_PER_FRAME: [5, 2, 5],
    }


def test_worst_frames_are_apart_and_end_with_the_best() -> None:
    scores = [0.9, 0.1, 0.11, 0.12, 0.8, 0.95, 0.7, 0.2, 0.6, 0.5, 0.6, 0.6, 0.6, 0.6, 0.6, 0.6]
    assert worst_frames(scores, 4) == [1, 3, 7, 5]
    assert worst_frames([0.5], 4) == [0]


def test_each_rule_is_scored_by_what_it_would_have_chosen() -> None:
    """Three upright stripes; the left one moves, which the border rule would never take."""
    probabilities = torch.zeros(2, 3, 12, 18)
    saliency = torch.zeros(2, 12, 18)
    for segment in range(3):
        probabilities[:, segment, :, 6 * segment : 6 * segment + 6] = 1
    saliency[:, :, :6] = 1
    groupings = all_groupings(3)
    table = np.arange(2 * len(groupings), dtype=float).reshape(2, -1) / 100
    moving = ClipEvidence(3)
    unmoved = ClipEvidence(3)
    moving.update(probabilities, saliency)
    unmoved.update(probabilities, None)
    border = tuple(table[:, groupings.index((1,))])
    assert score_rules(moving, table) == {"motion": tuple(table[:, groupings.index((0,))]), "border": border}
    assert score_rules(unmoved, table) == {"border": border}  # rules without evidence have no line


class ColourAtAnySize(ColourMethod):
    """Segments by colour at the size that is asked for; implements ``AnySizeSegmenter`` as well."""

    def segment_at(self, images: Tensor, size: tuple[int, int]) -> Segmentation:
        self.size = size
        return self.segment(images)


def still_predictor(method: ColourMethod, size: str = "native", **config: object) -> VideoPredictor:
    predictor = predictor_of(method, **config)
    return VideoPredictor(at_network_size(size, predictor.config, None)[0], predictor.networks)


def test_a_known_object_in_a_still_image_scores_one(still: BenchmarkSequence) -> None:
    method = ColourAtAnySize()
    result = evaluate_sequence(still_predictor(method), still)
    assert method.size == result.scores.size == (41, 33)
    assert result.scores.rule == "appearance"
    assert set(result.scores.choices) == STILL_CHOICES
    for (frame,) in result.scores.choices.values():
        assert frame.segments == (1,)
        assert (frame.measures["J"], frame.measures["F_beta"]) == (1, 1)
    assert list(result.rows[0].tiles) == ["frame", "segments", "label-free foreground", "annotation"]


@pytest.mark.parametrize("crf", [None, "rcf"])
def test_soft_masks_of_stills_are_measured_at_the_size_of_the_image(still: BenchmarkSequence, crf: str | None) -> None:
    refiner = crf and CrfRefinement(preset=crf)
    scores = evaluate_sequence(still_predictor(ColourAtAnySize(), "12x9", refinement=refiner), still).scores
    (picture,) = still.frames()
    annotation = still.annotation(0)
    images = torch.from_numpy(picture.copy()).permute(2, 0, 1)[None].float()
    small = ColourMethod((12, 9)).segment(images).probabilities
    soft = F.interpolate(small, (41, 33), mode="bilinear", align_corners=False)[0, 1]
    soft = refiner.refine(View(picture), soft) if refiner else soft
    (found,) = scores.choices[LABEL_FREE]
    assert found.segments == (1,)
    assert 0.5 < found.measures["J"] < 1
    assert found.measures == pytest.approx(score_image(soft, torch.from_numpy(annotation)), abs=1e-3)


@pytest.mark.slow
def test_merged_choices_need_features_and_the_oracle_bounds_all(still: BenchmarkSequence, tmp_path: Path) -> None:
    class Noise(ColourAtAnySize):
        num_segments = 4
        has_features = True

        def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
            noise = torch.rand(len(images), 4, *self.size, generator=torch.Generator().manual_seed(3))
            return Segmentation(probabilities=(5 * noise).softmax(1), features=noise if self.has_features else None)

    scores = evaluate_sequence(still_predictor(Noise()), still).scores
    j = {choice: frame.measures["J"] for choice, (frame,) in scores.choices.items()}
    assert max(j.values()) == j[ORACLE_PER_IMAGE]
    assert j[BORDER_RULE] <= j[GROUND_TRUTH_PER_IMAGE]
    Noise.has_features = False
    assert set(evaluate_sequence(still_predictor(Noise()), still).scores.choices) == {LABEL_FREE, ORACLE_PER_IMAGE}
    clip = evaluate_sequence(predictor_of(Noise(), None), sequence_of(tmp_path, num_frames=3)).scores
    assert set(clip.choices) == VIDEO_CHOICES - {GROUND_TRUTH_PER_FRAME}


def test_sizes_of_the_network_as_people_write_them() -> None:
    assert [choose_network_size("auto", evaluates_at_full_size=full) for full in (True, False)] == ["native", "model"]
    assert [choose_network_size(size) for size in ("native", "256x384")] == ["native", "256x384"]
    for text in ("", "256", "axb", "256x-1", "Native"):
        with pytest.raises(InputError, match=r"expected native .* model .* auto, .* 256x384"):
            choose_network_size(text)
    with pytest.raises(InputError, match="trained at: use network size model"):
        list(still_predictor(ColourMethod()).predict(square_clip(1)[0]))


def test_networks_look_at_any_size_and_take_padding_off() -> None:
    torch.manual_seed(0)
    method = build_method(GwmConfig(base_channels=2, image_size=(32, 48), flow_size=(32, 48))).eval()
    assert isinstance(method, AnySizeSegmenter)
    images = torch.randint(0, 256, (1, 3, 41, 33), dtype=torch.uint8)
    assert method.segment_at(images, (41, 33)).probabilities.shape == (1, 4, 41, 33)
    assert torch.equal(method.segment_at(images, (32, 48)).probabilities, method.segment(images).probabilities)
    # far from the border of a large image, what lies beyond it makes no difference
    wide = torch.cat([images.float().repeat(1, 1, 5, 6), torch.zeros(1, 3, 205, 90)], dim=-1)
    alone, beside = (method.segment_at(part, (205, part.shape[-1])) for part in (wide[..., :192], wide[..., :256]))
    difference = (alone.probabilities - beside.probabilities[..., :192]).abs()[..., :16]
    assert difference.max() < 1e-5
    with pytest.raises(ModelInputError, match="16 rows and columns at least"):
        method.segment_at(images, (15, 33))
