"""With a ``realtime`` model, a child process segments the later chunks of a long clip."""

from __future__ import annotations

import threading
from contextlib import suppress
from io import BytesIO

import numpy as np
import psutil
import pytest
import torch

from benchmarks.commands import untrained_student
from benchmarks.long_recording import traffic
from model.video import ProbabilitySpool, VideoPredictor, presets
from tasks.footage import discover
from tasks.prediction import build_predictor, footage_clip, predict_clip
from tasks.registry import load_model
from tasks.segmentation import segment
from tasks.segmentation.objects import read_clip_ids
from tasks.visualisation.video import VideoWriter
from tests.tasks.support.predictors import in_memory


@pytest.fixture
def model(tmp_path, monkeypatch):
    monkeypatch.setattr("tasks.segmentation.runs._chunk_process.MIN_FRAMES", 1)
    torch.set_num_threads(2)
    return load_model(untrained_student(tmp_path / "model", max_pixels=64 * 112))


@pytest.fixture
def video(tmp_path):
    """Three chunks: two shots of traffic, and black frames between them."""
    frames = [frame for frame, _ in traffic(26, 3, speed_px=14)]
    with VideoWriter(tmp_path / "road.mp4", fps=10) as writer:
        for frame in (*frames[:13], *[np.zeros_like(frames[0])] * 10, *frames[13:]):
            writer.write(frame)
    return str(tmp_path / "road.mp4")


def children():
    """Return the live chunk processes. Other tests of this session may have left zombies, which have no command."""
    found = []
    for child in psutil.Process().children():
        with suppress(psutil.NoSuchProcess):  # also ZombieProcess
            found += [child] * ("_chunk_process" in " ".join(child.cmdline()))
    return found


@pytest.mark.parametrize(("is_killed", "chunks_here"), [(False, 1), (True, 3)])
def test_the_ids_are_those_of_one_process(model, video, tmp_path, monkeypatch, is_killed, chunks_here):
    alone = predict_clip(build_predictor(presets.REALTIME, model, None), footage_clip(discover([video]).items[0]))
    expected, segment_chunk, calls, told = (
        np.stack([found.ids for _, found in alone]),
        VideoPredictor.segment_chunk,
        [],
        [],
    )

    def counted(*arguments, **options):
        if is_killed and not calls:
            (child,) = children()
            child.kill()
        calls.append(torch.get_num_threads())
        return segment_chunk(*arguments, **options)

    monkeypatch.setattr(VideoPredictor, "segment_chunk", counted)
    segment([video], in_memory(model, preset=presets.REALTIME), tmp_path / "out", on_progress=told.append)
    assert expected[:13].any()
    assert expected[-13:].any()
    assert np.array_equal(list(read_clip_ids(tmp_path / "out/road")), expected)
    assert calls == [1] * chunks_here
    assert (told[-1].stage, told[-1].frames_done, told[-1].share) == ("writing", 36, 1.0)
    assert torch.get_num_threads() == 2


def test_an_error_of_the_writer_stops_the_child(model, video, tmp_path, monkeypatch):
    def fail(*_):
        running.extend(children())
        raise RuntimeError("the encoder broke")

    running, threads = [], set(threading.enumerate())
    monkeypatch.setattr("tasks.segmentation.results._write.png_bytes", fail)
    with pytest.raises(RuntimeError, match="the encoder broke"):
        segment([video], in_memory(model, preset=presets.REALTIME), tmp_path / "out")
    assert [child.is_running() for child in running] == [False]
    assert set(threading.enumerate()) <= threads


def test_a_spool_that_is_cut_off_is_not_loaded():
    masks, stream = torch.rand(3, 4, 5), BytesIO()
    ProbabilitySpool(masks).dump(stream)
    loaded = ProbabilitySpool.load(BytesIO(stream.getvalue()))
    assert torch.allclose(torch.stack([each[1] for each in loaded]), masks, atol=1e-5)
    with pytest.raises(EOFError):
        ProbabilitySpool.load(BytesIO(stream.getvalue()[:-1]))
