"""Output videos keep the audio of the footage in sync, and its timecode. FFmpeg reads them back."""

from __future__ import annotations

from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest

from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions, iterate_frames
from tasks.segmentation.results.write import open_video
from tasks.visualisation.video import convert_timecode

FPS = 25
NUM_FRAMES = 25
BEEP_SECONDS = 0.6


def write_footage(
    path: Path,
    codec: str = "aac",
    rate: int = 48_000,
    layouts: tuple[str, ...] = ("stereo",),
    starts: tuple[float, float] = (0, 0),
    has_gap: bool = False,
) -> Path:
    """One second of video with a beep BEEP_SECONDS after its first frame. starts: of video and audio, in seconds."""
    with av.open(str(path), "w") as container:
        video = container.add_stream("libx264", rate=FPS, width=64, height=48)
        video.metadata["timecode"] = "15:12:35:21"
        tracks = [container.add_stream(codec, rate=rate, layout=layout) for layout in layouts]
        for number in range(NUM_FRAMES):
            frame = av.VideoFrame.from_ndarray(np.full((48, 64, 3), 5 * number, np.uint8))
            frame.pts = round(starts[0] * FPS) + number
            container.mux(video.encode(frame))
        container.mux(video.encode())
        for track in tracks:
            for start in range(round(starts[1] * rate), round((starts[0] + 1) * rate), rate // 10):
                times = (start + np.arange(rate // 10)) / rate - starts[0]
                if has_gap and 0.15 < times[0] < 0.35:
                    continue
                wave = (0.5 * np.sin(2 * np.pi * 1000 * times) * (times >= BEEP_SECONDS)).astype(np.float32)
                sound = av.AudioFrame.from_ndarray(np.tile(wave, (track.channels, 1)), "fltp", track.layout.name)
                sound.sample_rate = rate
                sound.time_base = Fraction(1, rate)
                sound.pts = start
                container.mux(track.encode(sound))
            container.mux(track.encode())
    return path


def rewrite(source: Path, target: Path, fps: float | None = None) -> Path:
    (item,) = discover([str(source)]).items
    decode = DecodeOptions(fps=fps)
    is_prores = target.suffix == ".mov"
    with open_video(target, item, decode, "prores" if is_prores else "h264", keep_timecode=True) as writer:
        for frame in iterate_frames(item, decode):
            writer.write(
                np.dstack([frame.image, frame.image[..., 0]]) if is_prores else frame.image, frame.time_seconds
            )
    return target


def beep_seconds(path: Path, track: int = 0) -> float:
    """Return when the beep starts, counted from the first video frame."""
    with av.open(str(path)) as container:
        first = next(container.decode(video=0)).time
    with av.open(str(path)) as container:
        resampler = av.AudioResampler("fltp")
        for frame in container.decode(audio=track):
            (loud,) = np.nonzero(np.abs(resampler.resample(frame)[0].to_ndarray()[0]) > 0.2)
            if loud.size:
                return float(frame.time + loud[0] / frame.sample_rate - first)
    raise AssertionError(f"no beep in {path}")


@pytest.mark.slow
@pytest.mark.parametrize("target", ["out.mp4", "out.mov"])
@pytest.mark.parametrize(
    ("name", "codec", "rate", "starts", "has_gap"),
    [
        ("plain.mp4", "aac", 44_100, (0, 0), False),
        ("telephone.mov", "pcm_mulaw", 8000, (0, 0), False),
        ("late_audio.mkv", "libopus", 48_000, (0, 0.3), False),
        ("late_video.ts", "ac3", 48_000, (10.4, 10), False),
        ("dropout.mkv", "pcm_s16le", 96_000, (0, 0), True),
    ],
)
def test_audio_stays_in_sync(
    tmp_path: Path, target: str, name: str, codec: str, rate: int, starts: tuple[float, float], has_gap: bool
) -> None:
    source = write_footage(tmp_path / name, codec, rate, starts=starts, has_gap=has_gap)
    written = rewrite(source, tmp_path / target)
    assert beep_seconds(written) == pytest.approx(BEEP_SECONDS, abs=0.005)
    with av.open(str(written)) as container:
        assert container.duration / av.time_base == pytest.approx(1, abs=0.05)


@pytest.mark.parametrize("target", ["out.mp4", "out.mov"])
def test_all_tracks_and_the_timecode_are_kept(tmp_path: Path, target: str) -> None:
    written = rewrite(write_footage(tmp_path / "a.mov", layouts=("5.1", "mono")), tmp_path / target)
    with av.open(str(written)) as container:
        assert [track.channels for track in container.streams.audio] == [6, 1]
        assert container.streams.video[0].metadata["timecode"] == "15:12:35:21"
    assert beep_seconds(written, track=1) == pytest.approx(BEEP_SECONDS, abs=0.005)


def test_another_frame_rate_keeps_the_audio_and_recounts_the_timecode(tmp_path: Path) -> None:
    written = rewrite(write_footage(tmp_path / "a.mp4"), tmp_path / "out.mp4", fps=15)
    assert beep_seconds(written) == pytest.approx(BEEP_SECONDS, abs=0.005)
    with av.open(str(written)) as container:
        assert container.streams.video[0].metadata["timecode"] == "15:12:35:12"


def test_drop_frame_is_kept_where_it_exists() -> None:
    assert convert_timecode("01:00:00;15", 29.97, 29.97) == "01:00:00;15"
    assert convert_timecode("01:00:00;15", 29.97, 10) == "01:00:00:05"
    assert convert_timecode("soon", 25, 25) is None


def write_clicks(path: Path, layout: str) -> Path:
    """Write PCM in which channel n sounds only in the n-th 50 ms: at 1 kHz, or at 80 Hz if it is the LFE channel."""
    names = [channel.name for channel in av.AudioLayout(layout).channels]
    samples = np.zeros((48_000, len(names)), np.int16)
    for channel, name in enumerate(names):
        wave = np.sin(2 * np.pi * (80 if name == "LFE" else 1000) * np.arange(2400) / 48_000) * np.hanning(2400)
        samples[2400 * channel : 2400 * (channel + 1), channel] = 0.6 * 2**15 * wave
    with av.open(str(path), "w") as container:
        video = container.add_stream("mpeg4", rate=FPS, width=64, height=48)
        track = container.add_stream("pcm_s16le", rate=48_000, layout=layout)
        for _ in range(NUM_FRAMES):
            container.mux(video.encode(av.VideoFrame.from_ndarray(np.zeros((48, 64, 3), np.uint8))))
        sound = av.AudioFrame.from_ndarray(samples.reshape(1, -1), "s16", layout)
        sound.sample_rate = 48_000
        sound.pts = 0
        container.mux([*video.encode(), *track.encode(sound), *track.encode()])
    return path


def read_channels(path: Path) -> tuple[list[str], np.ndarray]:
    """Return the layout of each track, and the peak of every channel in every 50 ms, [channels, 20]."""
    with av.open(str(path)) as container:
        layouts = [track.layout.name for track in container.streams.audio]
    tracks = []
    for track in range(len(layouts)):
        with av.open(str(path)) as container:
            resampler = av.AudioResampler("flt")
            frames = [out for frame in container.decode(audio=track) for out in resampler.resample(frame)]
        tracks.append(np.concatenate([frame.to_ndarray().reshape(frame.samples, -1) for frame in frames])[:48_000])
    return layouts, np.abs(np.hstack(tracks)).reshape(20, 2400, -1).max(axis=1).T


@pytest.mark.slow
@pytest.mark.parametrize("target", ["out.mp4", "out.mov"])
@pytest.mark.parametrize(
    "layout", ["quad", "2.1", "5.1", "6.1", "3 channels", "8 channels", "10 channels", "5.1.4", "16 channels"]
)
def test_every_channel_keeps_its_own_sound(tmp_path: Path, layout: str, target: str) -> None:
    layouts, peaks = read_channels(rewrite(write_clicks(tmp_path / "a.mov", layout), tmp_path / target))
    assert peaks == pytest.approx(0.6 * np.eye(av.AudioLayout(layout).nb_channels, 20), abs=0.06)
    if target == "out.mov" or layout in ("quad", "2.1", "5.1"):
        assert layouts == [layout]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "notice"),
    [
        ("quad", ""),
        ("8 channels", ""),
        ("6.1", "the MP4 videos keep all audio channels, but not the speaker positions of 6.1"),
        ("10 channels", "the MP4 videos split the 10 audio channels into 2 tracks, of which players play the first"),
    ],
)
def test_what_aac_cannot_hold_is_reported(tmp_path: Path, layout: str, notice: str) -> None:
    (item,) = discover([str(write_clicks(tmp_path / "a.mov", layout))]).items
    with open_video(tmp_path / "out.mp4", item, DecodeOptions()) as writer:
        writer.write(np.zeros((48, 64, 3), np.uint8))
    assert "".join(writer.audio_notices).partition(";")[0] == notice
