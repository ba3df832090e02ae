"""Rendered scenes: their geometry against a pinhole camera, pictures against exact flow, and the files on disk."""

from __future__ import annotations

from pathlib import Path

import av
import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

from tasks.base.errors import InputError
from tasks.synthetic.clips import CLIPS, demo_scene
from tasks.synthetic.footage import RenderedClip, render_footage
from tasks.synthetic.random_scenes import random_scene
from tasks.synthetic.scene import Scene, Thing

SIZE = (144, 256)
NUM_FRAMES = 8


@pytest.fixture(scope="module")
def scenes() -> dict[str, Scene]:
    """The demo's scenes at a size that tests can afford, and a random one with several objects and a tilted ground."""
    small = {name: demo_scene(name, seed=0, num_frames=NUM_FRAMES, size=SIZE) for name in CLIPS}
    return small | {"random": random_scene(4, SIZE, num_frames=NUM_FRAMES, num_objects=3)}


def sample_at(image: NDArray[np.generic], flow: NDArray[np.float32]) -> NDArray[np.generic]:
    """Read an image where the flow leads to."""
    y, x = np.mgrid[: image.shape[0], : image.shape[1]].astype(np.float32)
    return cv2.remap(image, x + flow[0], y + flow[1], cv2.INTER_CUBIC)


def inner(region: NDArray[np.bool_]) -> NDArray[np.bool_]:
    return cv2.erode(region.astype(np.uint8), np.ones((5, 5))) > 0


@pytest.mark.slow
@pytest.mark.parametrize("name", [*CLIPS, "random"])
def test_forward_and_backward_flow_cancel(scenes: dict[str, Scene], name: str) -> None:
    forward, seen = scenes[name].flow(5, 1)
    backward, _ = scenes[name].flow(6, -1)
    error = np.hypot(*(forward + np.stack([sample_at(channel, forward) for channel in backward])))[inner(seen)]
    assert np.median(error) < 0.005
    assert np.percentile(error, 95) < 0.15  # the rest lies at outlines, where interpolation mixes two motions


@pytest.mark.slow
def test_the_ground_moves_as_a_pinhole_camera_sees_a_tilted_plane() -> None:
    """Every pixel's point in space is projected by hand from both places of the camera."""
    scene = next(s for s in (random_scene(seed, SIZE, num_objects=0) for seed in range(20)) if len(s.things) == 1)
    parallax, per_x, per_y = scene.things[0].depth
    assert abs(per_x * per_y) > 0
    flow, _ = scene.flow(1)
    rows, columns = np.mgrid[: SIZE[0], : SIZE[1]]
    units = ((columns - 127.5) + 1j * (rows - 71.5)) * 216 / SIZE[0]

    def seen_from(camera: tuple[float, ...], x: NDArray[np.float64], y: NDArray[np.float64]) -> NDArray[np.complex128]:
        distance = 1 / (parallax + per_x * x + per_y * y)
        across = x * distance - camera[0]
        down = y * distance - camera[1]
        away = distance - camera[2]
        return (across + 1j * down) / away * np.exp(-1j * camera[3])

    # Find the points that the camera sees at the pixels first, by steps towards them.
    before = scene.camera.at(1)
    after = scene.camera.at(2)
    points = units.copy()
    for _ in range(50):
        points += units - seen_from(before, points.real, points.imag)
    moved = (seen_from(after, points.real, points.imag) - units) * SIZE[0] / 216
    np.testing.assert_allclose(flow[0], moved.real, atol=5e-3)
    np.testing.assert_allclose(flow[1], moved.imag, atol=5e-3)


@pytest.mark.slow
@pytest.mark.parametrize("name", CLIPS)
def test_demo_objects_stay_in_the_frame_and_move_most_of_the_time(name: str) -> None:
    for seed in (1, 2):
        scene = demo_scene(name, seed=seed, num_frames=40, size=(108, 192))
        speeds = []
        shares = []
        for time in range(0, 39, 3):
            flow = scene.flow(time)[0]
            mask = scene.masks(time)[0]
            ground = np.median(flow[:, ~mask], axis=1)
            speeds.append(2 * np.median(np.hypot(*(flow[:, mask] - ground[:, None]))))  # px of 216 rows
            shares.append(mask.mean())
            assert np.hypot(*ground) < 3  # 6 px of 216 rows: DIS still follows
        assert 0.06 < min(shares) < max(shares) < 0.25
        assert np.mean(np.array(speeds) > 1.5) > 0.5


@pytest.mark.slow
def test_random_scenes_have_as_many_masks_as_objects_and_may_have_none() -> None:
    for num_objects in (0, 2):
        scene = random_scene(3, (96, 160), num_objects=num_objects, draft=True)
        assert scene.masks(2).shape == (num_objects, 96, 160)
        assert np.abs(scene.flow(2)[0]).max() > 0.1  # the camera moves
    scenes = (random_scene(seed, SIZE, num_frames=16, num_objects=1, draft=True) for seed in range(100))
    comes_later = next(scene for scene in scenes if not scene.masks(0).any())
    assert comes_later.frame(0).shape == (*SIZE, 3)
    assert comes_later.masks(8).any()
    first, again, other = (random_scene(seed, (96, 160), draft=True).frame(1).astype(int) for seed in (5, 5, 6))
    assert np.array_equal(first, again)
    assert np.abs(first - other).mean() > 10


@pytest.mark.slow
def test_some_random_scenes_show_a_herd_that_moves_alike() -> None:
    objects = [[thing for thing in random_scene(seed, (32, 56)).things if thing.path] for seed in range(60)]
    herds = [herd for herd in objects if len(herd) > 3]
    assert 1 <= len(herds) <= 12
    steps = np.array([np.hypot(*np.subtract(_place(thing, 3), _place(thing, 2))) for thing in herds[0]])
    assert np.ptp(steps) < 0.5 * steps.max()


def _place(thing: Thing, time: float) -> tuple[float, float]:
    pose = thing.pose(time)
    return pose.x, pose.y


# Files.


@pytest.fixture(scope="module")
def rendered(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, list[RenderedClip]]:
    out = tmp_path_factory.mktemp("rendered")
    return out, render_footage(out, num_frames=NUM_FRAMES, size=SIZE)


@pytest.mark.slow
def test_optical_flow_of_the_videos_is_close_to_the_stored_truth(
    rendered: tuple[Path, list[RenderedClip]], scenes: dict[str, Scene]
) -> None:
    out, clips = rendered
    assert [clip.name for clip in clips] == list(CLIPS)
    estimator = cv2.DISOpticalFlow_create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    for clip in clips:
        with av.open(str(clip.video)) as container:
            stream = container.streams.video[0]
            assert (stream.codec_context.name, stream.codec_context.pix_fmt) == ("h264", "yuv420p")
            assert stream.average_rate == scenes[clip.name].frames_per_second
            frames = [frame.to_ndarray(format="gray") for frame in container.decode(video=0)]
        assert [frame.shape for frame in frames] == [SIZE] * NUM_FRAMES
        truth = out / "truth" / clip.name
        assert len(list((truth / "masks").iterdir())) == NUM_FRAMES
        mask = cv2.imread(str(truth / "masks" / "00003.png"), cv2.IMREAD_UNCHANGED)
        assert np.array_equal(mask, 255 * scenes[clip.name].masks(3)[0])
        errors = []
        for time in range(0, NUM_FRAMES - 1, 2):
            with np.load(truth / "flow" / f"{time:05d}.npz") as stored:
                estimated = estimator.calc(frames[time], frames[time + 1], None).transpose(2, 0, 1)
                error = np.hypot(*(estimated - stored["flow"]))
                mask = scenes[clip.name].masks(time)[0]
                errors.append([np.median(error[region & stored["seen"]]) for region in (mask, ~mask)])
        assert (np.mean(errors, axis=0) < (0.7, 0.3)).all(), clip.name


@pytest.mark.slow
def test_an_interrupted_rendering_continues_and_changed_parameters_start_anew(tmp_path: Path) -> None:
    def interrupt(done: int, _total: int, _name: str) -> None:
        if done == 5:
            raise KeyboardInterrupt

    def render(**changes: object) -> list[RenderedClip]:
        return render_footage(tmp_path, **{"num_clips": 2, "num_frames": 3, "size": (64, 96), **changes})

    with pytest.raises(KeyboardInterrupt):
        render(on_progress=interrupt)
    assert [path.name for path in (tmp_path / "footage").iterdir()] == ["koi.mp4"]
    assert [path.name for path in (tmp_path / "truth").iterdir()] == ["koi"]
    assert [clip.reused for clip in render()] == [True, False]
    assert [clip.reused for clip in render()] == [True, True]
    before = (tmp_path / "footage" / "koi.mp4").read_bytes()
    assert [clip.reused for clip in render(seed=1)] == [False, False]
    assert (tmp_path / "footage" / "koi.mp4").read_bytes() != before


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"num_clips": 0}, "got 0 clips of 10 frames"),
        ({"size": (65, 96)}, "expected even sides"),
        ({"size": (64, 32)}, "at least 64"),
    ],
)
def test_bad_parameters_are_an_input_error(tmp_path: Path, change: dict[str, object], message: str) -> None:
    with pytest.raises(InputError, match=message):
        render_footage(tmp_path, **{"num_frames": 10, **change})


def test_hard_clips_have_a_shoal_whose_masks_follow_it_before_a_static_camera(tmp_path: Path) -> None:
    (clip,) = render_footage(tmp_path, num_clips=1, num_frames=12, is_hard=True)
    with av.open(str(clip.video)) as container:
        first, *_, last = (frame.to_ndarray(format="rgb24").astype(int) for frame in container.decode(video=0))
    masks = [cv2.imread(str(tmp_path / "truth" / clip.name / f"masks/{time:05d}.png"), 0) for time in (0, 11)]
    for image, mask in zip((first, last), masks, strict=True):
        assert cv2.connectedComponents(mask)[0] > 10
        is_silver = image[..., 0] > 0.87 * image[..., 1]
        assert (is_silver & (mask > 0)).sum() > 0.7 * (is_silver | (mask > 0)).sum()
    assert np.abs(first - last)[(masks[0] | masks[1]) == 0].mean() < 3
