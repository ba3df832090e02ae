"""A small dataset whose every pixel is known, tiny experiments, and settings of a home of its own."""

from __future__ import annotations

from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from model.methods.gwm import GwmConfig
from tasks.base.settings import Settings
from tasks.dataset.flow_codec import encode_flow
from tasks.dataset.publish import publish
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.snapshot import WrittenShard
from tasks.dataset.writer import FrameRow, Outbox, VideoLabel, write_video
from tasks.experiment.config import DataConfig, ExperimentConfig, OptimisationConfig, RecordingConfig
from tasks.storage.hashing import hash_bytes

HEIGHT, WIDTH = 48, 80
GAPS = (1, -1, 2, -2)
SPEED_PX = 2  # the square moves right by this many columns a frame


def frame_of(clip: int, index: int) -> NDArray[np.uint8]:
    """A background of one grey per clip with noise of its own per frame, and a bright square that moves right."""
    rng = np.random.default_rng((clip, index))
    image = np.repeat(rng.normal(80 + 20 * clip, 8, (HEIGHT, WIDTH, 1)).clip(0, 255).astype(np.uint8), 3, axis=2)
    image[square_of(index)] = (230, 30 * clip, 40)
    return image


def textured_frame(camera: int, index: int) -> NDArray[np.uint8]:
    """A red square crosses the textured scene of a static camera. The first frame, a stream's plate, is empty."""
    scene = np.random.default_rng(camera).integers(40, 160, (HEIGHT // 4, WIDTH // 4, 3), np.uint8)
    image = cv2.resize(scene, (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC)
    if index:
        image[square_of(index)] = (240, 20, 20)
    return image


def square_of(index: int) -> tuple[slice, slice]:
    left = 8 + SPEED_PX * index
    return slice(14, 34), slice(left, left + 20)


def flow_of(index: int, gap: int) -> NDArray[np.float32]:
    flow = np.zeros((2, HEIGHT, WIDTH), np.float32)
    flow[0][square_of(index)] = SPEED_PX * gap
    return flow


def write_dataset(root: Path, *, num_frames: tuple[int, ...] = (8, 6, 7), gaps: tuple[int, ...] = GAPS) -> str:
    """Publish one clip per entry of ``num_frames``, in shards of a few frames; return the dataset's URI."""
    publish(
        str(root), [shard for clip, length in enumerate(num_frames) for shard in write_clip(root, clip, length, gaps)]
    )
    return str(root)


def write_clip(root: Path, clip: int, num_frames: int, gaps: tuple[int, ...]) -> tuple[WrittenShard, ...]:
    recipe = Recipe(gaps=gaps, schema_version=SCHEMA_VERSION, flow_estimator="dis" if gaps else "none")
    name = f"clip_{clip}"
    video_id = hash_bytes(f"clip {clip}".encode())
    label = VideoLabel(video_id=video_id, recipe=recipe, clip=name, source=f"memory://{name}")
    rows = (row_of(clip, index, num_frames, gaps) for index in range(num_frames))
    with Outbox() as outbox:  # which allows clips of one frame
        shards = write_video(str(root), label, rows, outbox=outbox, max_shard_bytes=10_000)
        outbox.flush()
    return shards


def row_of(clip: int, index: int, length: int, gaps: tuple[int, ...]) -> FrameRow:
    bgr = cv2.cvtColor(frame_of(clip, index), cv2.COLOR_RGB2BGR)
    return FrameRow(
        time_seconds=index / 25,
        width=WIDTH,
        height=HEIGHT,
        jpeg=cv2.imencode(".jpg", bgr, [cv2.IMWRITE_JPEG_QUALITY, 98])[1].tobytes(),
        annotation=None,
        flows={gap: encode_flow(flow_of(index, gap)) if 0 <= index + gap < length else None for gap in gaps},
    )


def tiny_experiment(
    *, num_steps: int = 12, batch: int = 4, checkpoint_every: int = 4, **data: object
) -> ExperimentConfig:
    """A network of a few thousand weights on images of 32x56, every step logged in pairs."""
    return ExperimentConfig(
        name="tiny",
        method=GwmConfig(num_segments=3, base_channels=4, image_size=(32, 56), flow_size=(32, 56)),
        data=DataConfig.model_validate({"cache_mb": 32, **data}),
        optimisation=OptimisationConfig(
            num_steps=num_steps,
            global_batch_size=batch,
            learning_rate=3e-3,
            warmup_steps=3,
            gradient_clip_norm=1.0,
            seed=3,
        ),
        recording=RecordingConfig(
            checkpoint_every_steps=checkpoint_every,
            num_checkpoints_kept=2,
            log_every_steps=2,
            pictures_every_steps=1000,
        ),
    )


def local_settings(home: Path, *, workers: int = 0) -> Settings:
    """Everything below ``home``; one thread, so that numbers do not depend on the machine."""
    return Settings(home=home, train_workers=workers, train_threads=1, device="cpu")


def kill_experiment() -> ExperimentConfig:
    """Long enough that something can be killed half way, with a checkpoint every 10 of 150 steps."""
    return tiny_experiment(num_steps=150, checkpoint_every=10)
