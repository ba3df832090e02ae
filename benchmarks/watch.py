"""``python -m benchmarks.watch PART`` measures ``gwm watch``; docs/watch.md has the results.

``false-events`` and ``speed`` compare with DVR-Scan, which needs an environment of its own: pass its program as
``--dvr-scan``. ``live``, ``soak`` and ``loop`` need MediaMTX, which ``make test-slow`` installs.
"""

from __future__ import annotations

import argparse
import ctypes
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import httpx
import numpy as np
import psutil

import gwm
from benchmarks import watch_footage as footage
from tests.pipelines.test_servers import free_port
from tests.rtsp_server import RtspServer
from tests.tasks.support import passing_ball

_GWM = [sys.executable, "-m", "gwm"]
_PR_SET_CHILD_SUBREAPER = 36
_NIGHTLY = "retrain-on-new-footage/retrain-on-new-footage"
_PETS_LINES = {"x 0.3": [[0.3, 1], [0.3, 0]], "x 0.5": [[0.5, 1], [0.5, 0]], "x 0.7": [[0.7, 1], [0.7, 0]]}
_CARRIAGEWAY_LINE = [[0, 0.7], [1, 0.7]]
_CARRIAGEWAY_CARS = {"out": 23}
"""21 cars, a lorry and a cyclist; model-labelled, from a space-time image of that row."""


def _cameras_file(folder: Path, cameras: dict[str, dict]) -> Path:
    (path := folder / "cameras.yaml").write_text(json.dumps({"cameras": cameras}))
    return path


def _clock(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def _dvr_scan(program: str, video: Path) -> list[tuple[float, float]]:
    """Return the start and end of DVR-Scan's events in seconds."""
    output = subprocess.run(
        [program, "-i", video, "--scan-only", "--quiet"], capture_output=True, text=True, check=True
    )
    times = [3600 * int(h) + 60 * int(m) + float(s) for h, m, s in re.findall(r"(\d+):(\d+):([\d.]+)", output.stdout)]
    return list(zip(times[::2], times[1::2], strict=True))


def false_events(folder: Path, options: argparse.Namespace) -> None:
    """Count the events in 40 s of each empty scene, and check that an object that is pasted into it is found."""
    print("scene: false events, seconds covered by them, object found")
    first, last = footage.PASSAGE_SECONDS
    for name, (source, alter) in footage.EMPTY_SCENES.items():
        frames, rate = footage.read(source)
        empty = footage.write(folder / f"{name}.mp4", alter(footage.back_and_forth(frames, 40 * rate), rate), rate)
        passage = alter(footage.with_passage(footage.back_and_forth(frames, 10 * rate), rate), rate)
        passage = footage.write(folder / f"{name}_object.mp4", passage, rate)
        own = [(e.offset_seconds, e.offset_seconds + (e.end - e.start).total_seconds()) for e in gwm.watch(empty)]
        on_route = [
            [
                x
                for at, x, y in each.path
                if first < each.offset_seconds + at < last and abs(y - footage.PASSAGE_Y) < 0.1
            ]
            for each in gwm.watch(passage)
        ]
        results = {"gwm": (own, any(xs and xs[-1] - xs[0] > 0.3 for xs in on_route))}
        if options.dvr_scan:
            is_found = any(start < last and end > first for start, end in _dvr_scan(options.dvr_scan, passage))
            results["DVR-Scan"] = _dvr_scan(options.dvr_scan, empty), is_found
        for tool, (spans, is_found) in results.items():
            covered = sum(any(start <= at < end for start, end in spans) for at in np.arange(0, 40, 0.1)) / 10
            print(f"{name}, {tool}: {len(spans)}, {covered:.0f} s, {is_found}", flush=True)


def speed(folder: Path, options: argparse.Namespace) -> None:
    """Frames per CPU second of the whole commands, with their start and all their child processes."""
    video, num_frames = footage.quiet_1080p(folder)
    commands = {"gwm": ([*_GWM, "watch", video, "--out", folder / "out"], num_frames)}
    if options.dvr_scan:  # it does the same work on every frame, and the whole video takes minutes
        commands["DVR-Scan"] = [options.dvr_scan, "-i", video, "--scan-only", "--quiet", "--duration", "500"], 500
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)  # or the time of orphaned decoders is lost
    for tool, (command, num_frames) in commands.items():
        before = sum(os.times()[2:4])
        subprocess.run(command, check=True)
        with suppress(ChildProcessError):
            while os.wait():
                pass
        seconds = sum(os.times()[2:4]) - before
        print(f"{tool}: {seconds:.1f} CPU seconds, {num_frames / seconds:.0f} frames per CPU second", flush=True)


def crossings(folder: Path, options: argparse.Namespace) -> None:
    """Compare the counts with the annotation of PETS09-S2L1, and with a count of the cars on a dual carriageway."""
    pets = footage.DATA / "tracks/pets09-s2l1"
    truth = Counter()
    rows = np.loadtxt(pets / "gt.txt", delimiter=",")
    for person in np.unique(rows[:, 1]):
        _, _, left, _, width, *_ = rows[rows[:, 1] == person].T
        for name, ((x, _), _) in _PETS_LINES.items():
            sides = [offset > 0 for offset in left + width / 2 - 768 * x if abs(offset) > 5]  # pixels of jitter
            truth.update(("pets", name, "in" if b else "out") for a, b in pairwise(sides) if a != b)
    truth.update({("road", "y 0.7", direction): count for direction, count in _CARRIAGEWAY_CARS.items()})
    road = footage.DATA / "long_unlabelled/dual_carriageway.mp4"
    cameras = {
        "pets": {"source": str(pets / "pets09-s2l1.mp4"), "lines": _PETS_LINES},
        "road": {"source": str(road), "lines": {"y 0.7": _CARRIAGEWAY_LINE}},
    }
    events = list(gwm.watch(_cameras_file(folder, cameras)))
    found = Counter((event.camera, each.line, each.direction) for event in events for each in event.crossings)
    for key in sorted(truth | found):
        print(f"{', '.join(key)}: {found[key]} counted, {truth[key]} true")
    print("events:", dict(Counter(event.camera for event in events)))


class _Running:
    """``gwm watch --json`` in a process of its own."""

    def __init__(self, process: psutil.Popen) -> None:
        self.process = process
        self.latencies = list[float]()
        while not (found := re.search(r"http://\S+", line := process.stderr.readline())):
            assert line, "gwm watch has ended"
        self._address = found[0]
        threading.Thread(target=self._time_events, daemon=True).start()
        threading.Thread(target=sys.stderr.writelines, args=(process.stderr,), daemon=True).start()

    def _time_events(self) -> None:
        for event in map(json.loads, self.process.stdout):
            if event["end"] is None:  # the path ends at the frame that confirmed the object
                self.latencies.append(time.time() - _clock(event["start"]) - event["path"][-1][0])

    def cameras(self) -> list[dict]:
        return httpx.get(f"{self._address}state", trust_env=False, timeout=60).json()["cameras"]

    def usage(self) -> np.ndarray:
        """Return CPU seconds, MB of proportional memory, and open files, of the process and its descendants."""
        total = np.zeros(3)
        for each in (self.process, *self.process.children(recursive=True)):
            with suppress(psutil.Error):
                total += sum(each.cpu_times()[:4]), each.memory_full_info().pss / 1e6, each.num_fds()
        return total


@contextmanager
def running(*arguments: object) -> Iterator[_Running]:
    command = [*_GWM, "watch", *map(str, arguments), "--json"]
    with psutil.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield _Running(process)
        finally:
            process.terminate()
            process.wait()


def live(folder: Path, options: argparse.Namespace) -> None:
    """The CPU load and the latency of 720p cameras at 10 frames/s, on a busy and on a quiet scene."""
    road = footage.read("long_unlabelled/road_from_above")[0][::3]
    office = footage.back_and_forth(footage.read("nothing_moves/fixed_empty_office")[0][:31:3], 100)
    for scene, frames in {"busy": road, "quiet": office}.items():
        video = footage.write(folder / f"{scene}.mp4", frames, 10, (1280, 720))
        with RtspServer(folder) as server, server.camera("public", video):
            cameras = {str(number): {"source": server.url("public")} for number in range(options.cameras)}
            with running(_cameras_file(folder, cameras), "--out", folder / scene) as watcher:
                time.sleep(10)
                before = watcher.usage()
                old = watcher.cameras()
                time.sleep(30)
                after = watcher.usage()
                new = watcher.cameras()
        rates = [
            sum(b[key] - a[key] for a, b in zip(old, new, strict=True)) / 30 for key in ("num_analysed", "num_dropped")
        ]
        load = (after[0] - before[0]) / 30 / options.cameras
        print(
            f"{scene}: {load:.3f} cores per camera; {rates[0]:.1f} frames/s analysed, {rates[1]:.1f} dropped; ", end=""
        )
        print(f"{after[1]:.0f} MB")
        if watcher.latencies:
            print(
                f"  latency of {len(watcher.latencies)} events: median and maximum",
                np.percentile(watcher.latencies, (50, 100)),
            )


def soak(folder: Path, options: argparse.Namespace) -> None:
    """Four cameras see a ball every 20 s, and their server is killed for 2 to 40 s every few minutes."""
    video = passing_ball.write(folder / "ball.mp4", passing_ball.frames(20))
    out = folder / "out"
    outages = []
    with ExitStack() as stack:
        server = stack.enter_context(RtspServer(folder))
        starts = {f"public{n}": stack.enter_context(server.camera(f"public{n}", video)) for n in range(4)}
        cameras = passing_ball.write_cameras(
            folder / "cameras.yaml", {name: server.url(name) for name in starts}, fps=5
        )
        watcher = stack.enter_context(running(cameras, "--out", out, "--keep", "5MB"))
        began = time.time()
        for minute in range(1, options.minutes + 1):
            if minute % 4 == 3:
                server.kill()
                outages.append(time.time() + 1)
                time.sleep((2, 40, 10)[len(outages) % 3])
                server.start()
            time.sleep(max(0.0, began + 60 * minute - time.time()))
            print(f"minute {minute}: CPU seconds, MB, open files {watcher.usage().round()}", flush=True)
        ended = time.time()
    events, gaps = (passing_ball.read_lines(out / name) for name in ("events.jsonl", "gaps.jsonl"))
    for name, loops in starts.items():
        own = [each for each in events if each["camera"] == name]
        spans = [(_clock(each["start"]), _clock(each["end"])) for each in gaps if each["camera"] == name]
        per_loop = Counter(max(at for at in loops if at <= _clock(each["start"])) for each in own)
        seen = [at for at in loops if began + 10 < at < ended - 10 and not any(a < at + 4 and at < b for a, b in spans)]
        print(
            f"{name}: {len(own)} events, {sum(count - 1 for count in per_loop.values())} twice; "
            f"{sum(at in per_loop for at in seen)} of {len(seen)} passages outside gaps found; {len(spans)} gaps, "
            f"which cover {sum(any(a < at < b for a, b in spans) for at in outages)} of {len(outages)} outages"
        )


def loop(folder: Path, options: argparse.Namespace) -> None:
    """With ``gwm up``: record a camera, run the nightly deployment with a tiny training, and wait for the switch."""
    os.environ.update(GWM_HOME=str(folder / "home"), PREFECT_HOME=str(folder / "home/prefect"), DO_NOT_TRACK="1")
    video = footage.write(folder / "road.mp4", footage.read("long_unlabelled/road_from_above")[0][::3], 10, (320, 180))
    tiny = ["optimisation.num_steps=4", "teacher.max_frames=80", "teacher.preset=no-features-quick"]
    with ExitStack() as stack:
        stack.callback(subprocess.run, [*_GWM, "down"], check=False)
        subprocess.run([*_GWM, "up", f"--prefect-port={free_port()}", f"--mlflow-port={free_port()}"], check=True)
        server = stack.enter_context(RtspServer(folder))
        stack.enter_context(server.camera("public", video))
        cameras = _cameras_file(folder, {"road": {"source": server.url("public"), "fps": 4, "max_pixels": 24000}})
        watcher = stack.enter_context(
            running(cameras, "--out", folder / "out", "--record", "--model", "models:/gwm@champion")
        )
        while not (samples := list(folder.glob("home/footage/*/*.mp4"))):
            time.sleep(1)
        print(f"recorded {samples[0].name} with {watcher.cameras()[0]['model']}", flush=True)
        run = [
            sys.executable,
            "-m",
            "prefect",
            "deployment",
            "run",
            _NIGHTLY,
            "--watch",
            "-p",
            f"overrides={json.dumps(tiny)}",
        ]
        subprocess.run(["bash", "-c", 'source "$GWM_HOME/servers.env" && exec "$@"', "bash", *run], check=True)
        time.sleep(20)
        print("after the retraining:", watcher.cameras()[0])


def main() -> None:
    parts = {part.__name__.replace("_", "-"): part for part in (false_events, speed, crossings, live, soak, loop)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=parts)
    parser.add_argument("--dvr-scan", help="the program dvr-scan")
    parser.add_argument("--cameras", type=int, default=2, help="of live")
    parser.add_argument("--minutes", type=int, default=30, help="of soak")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        parts[options.part](Path(folder), options)


if __name__ == "__main__":
    main()
