"""Write a small sample of everything that a release stores, made by the release's own commands, into ``releases``.

    git worktree add ../then 4379383 && cd ../then
    PYTHONPATH=$PWD python ../gwm/tests/resources/make_release.py ../gwm/tests/resources/releases/4379383.tar.xz

``tests/releases.py`` unpacks it. MLflow's database is stored as SQL, because it contains absolute paths. Files that no
later release reads, or that are duplicates, are left out: previews, overlays and the checkpoints of finished runs.
Releases without ``gwm review`` have no dataset masks, ``things`` model or corrected result in their samples, and
those without ``--sam2`` have no ``realtime`` model, pseudo-labels or result by SAM 2. SAM 2 is downloaded, unless
``GWM_WEIGHTS_DIR`` has it. Releases with ``gwm watch`` add its folder and a ``gwm_dinov2`` model. Those with
``--keyframes`` add such a dataset with its caches, a ``gwm`` champion, and an unfinished training of that preset.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import sqlite3
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import cv2
import numpy as np

PLACE = Path(tempfile.gettempdir()) / "gwm_release"
CLIPS = {"a": 1, "b": 2}
NUM_FRAMES = 5
TRAIN = (
    *("train", "--experiment", "debug", "--dataset", "dataset", "--set", "method.base_channels=1"),
    *("--set", "data.gaps=[1,-1]", "--set", "recording.num_checkpoints_kept=1"),
)
HALF = ("--set", "optimisation.num_steps=60", "--set", "recording.pictures_every_steps=1000")
THINGS = (
    *("train", "--experiment", "things", "--dataset", "dataset", "--register", "things"),
    *("--set", "method.features=vit.safetensors", "--set", "method.channels=64", "--set", "method.num_cells=40"),
    *("--set", "optimisation.num_steps=40", "--set", "optimisation.global_batch_size=4"),
)
REALTIME = (
    *("train", "--experiment", "realtime", "--dataset", "camera_dataset", "--register", "cameras"),
    *("--set", "teacher.preset=no-features-quick"),
    *("--set", "optimisation.num_steps=12", "--set", "optimisation.global_batch_size=4"),
)
DINO = (
    *("train", "--experiment", "gwm_dinov2", "--dataset", "dataset", "--register", "dino"),
    *("--set", "method.dino={features: vit.safetensors, channels: 64, blocks: [1], decoder: linear}"),
    *("--set", "method.image_size=[32,64]", "--set", "method.flow_size=[16,32]"),
    *("--set", "optimisation.num_steps=60", "--set", "optimisation.global_batch_size=4"),
)
DEFAULT = (
    *("train", "--experiment", "gwm", "--dataset", "keyframe_dataset", "--set", "teacher.preset=no-features-quick"),
    *("--set", "method.dino={features: vit.safetensors, channels: 64, blocks: [1], decoder: linear}"),
    *("--set", "method.num_patches=40", "--set", "method.image_size=[40,64]", "--set", "method.flow_size=[20,32]"),
    *("--set", "optimisation.global_batch_size=4", "--set", "optimisation.learning_rate=0.02"),
)
DEFAULT_HALF = (*HALF, "--set", "recording.checkpoint_every_steps=2")
REGIONS = {
    "lines": {"entrance": [[0.5, 0.0], [0.5, 1.0]]},
    "zones": {"yard": [[0.6, 0.0], [1.0, 0.0], [1.0, 1.0], [0.6, 1.0]]},
    "ignore": {"sky": [[0.0, 0.0], [1.0, 0.0], [1.0, 0.1]]},
}
CORRECTIONS = (
    {"do": "stroke", "frame": 2, "points": [(54, 6)], "radius": 4, "object": "new"},
    {"do": "name", "object": 1, "name": "square"},
    {"do": "confirm", "frame": 0},
)
LEFT_OUT = {
    *("davis", "broken", "pictures", "candidates", "candidates.json", "evaluation", "services", "prefect", "models"),
    *("overlay.mp4", "index.html", "preview.jpg", "mlflow.db"),
    "weights",  # downloads
    "measurements",  # a large cache of the gate, which another release computes again
    "gwm_source.zip",  # a copy of the release's code, which is used only where gwm is not installed
}


def gwm(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "pipelines.cli", *arguments]


def run(*arguments: str) -> str:
    print("gwm", *arguments, flush=True)
    finished = subprocess.run(gwm(*arguments), cwd=PLACE, stdout=subprocess.PIPE, text=True, check=True)
    return finished.stdout


def write_footage() -> None:
    """A textured square that moves 3 pixels a frame, in the layout of DAVIS, and a file that is no video."""
    images, masks = (PLACE / "davis" / kind / "480p" for kind in ("JPEGImages", "Annotations"))
    for clip, seed in CLIPS.items():
        (images / clip).mkdir(parents=True)
        (masks / clip).mkdir(parents=True)
        noise = np.random.default_rng(seed).integers(0, 256, (40, 64, 3), np.uint8)
        background, square = (cv2.GaussianBlur(part, (0, 0), 1.5) for part in (noise, noise[::-1][:16, :16]))
        for index in range(NUM_FRAMES):
            image = background.copy()
            mask = np.zeros((40, 64), np.uint8)
            where = slice(12, 28), slice(8 + 3 * index, 24 + 3 * index)
            image[where] = square
            mask[where] = 255
            cv2.imwrite(str(images / clip / f"{index:05}.jpg"), image)
            cv2.imwrite(str(masks / clip / f"{index:05}.png"), mask)
    (PLACE / "broken").mkdir()
    (PLACE / "broken" / "broken.mp4").write_bytes(b"no video")


def kill_half_way(*arguments: str) -> None:
    """Begin a training and kill it after its first checkpoint."""
    checkpoints = partial(PLACE.glob, "home/runs/*/checkpoints/*/checkpoint.json")
    earlier = set(checkpoints())
    with subprocess.Popen(gwm(*arguments), cwd=PLACE, start_new_session=True) as training:
        while not (found := [*set(checkpoints()) - earlier]):
            assert training.poll() is None, "it ended by itself"
            time.sleep(0.01)
        os.killpg(training.pid, signal.SIGKILL)
    print("killed after", found[0].parent.name, flush=True)


def run_python(code: str, *arguments: str) -> None:
    subprocess.run([sys.executable, "-c", code, *arguments], cwd=PLACE, check=True)


def keep_answers(model: str, file: str) -> None:
    """Record the predictions of a registered model for two images, as MLflow serves them."""
    code = (
        "import sys, mlflow, numpy as np; mlflow.set_tracking_uri('sqlite:///home/mlflow.db');"
        "images = np.random.default_rng(0).integers(0, 256, (2, 32, 56, 3), np.uint8);"
        "found = mlflow.pyfunc.load_model(sys.argv[1]).predict(images); np.savez(sys.argv[2], images=images, **found)"
    )
    run_python(code, model, file)


def train_things() -> None:
    """Register a ``things`` model on a tiny random ViT, whose weights are rounded so that they compress well."""
    run_python(
        "import torch, safetensors.torch as files; from timm.models import VisionTransformer; torch.manual_seed(0);"
        "vit = VisionTransformer(img_size=32, patch_size=8, embed_dim=64, depth=1, num_heads=1, num_classes=0);"
        "files.save_file({name: (16 * w).round() / 16 for name, w in vit.state_dict().items()}, 'vit.safetensors')"
    )
    run(*THINGS)
    keep_answers("models:/things/1", "things_answers.npz")


def segment_dataset() -> None:
    """Store masks by two methods in the dataset, and record them as this release reads them back."""
    run("segment-dataset", "--dataset", "dataset", "--quick")
    run("segment-dataset", "--dataset", "dataset", "--model", "models:/things/1", "--quick", "--resting")
    methods = [row["masks by"] for row in json.loads(run("show", "--dataset", "dataset", "--json"))["masks"]]
    run_python(
        "import sys, gwm, numpy as np; np.savez('dataset_masks.npz', methods=sys.argv[1:], "
        "objects=[[frame['objects'].numpy() for frame in gwm.load_dataset('dataset', masks=m)] for m in sys.argv[1:]])",
        *methods,
    )


def request_json(page: str, route: str, body: object = None) -> Any:
    """GET a route of a page, or POST ``body`` to it."""
    headers = {"Origin": page.rsplit("/", 2)[0], "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(page + route, data, headers)) as response:
        return json.load(response)


@contextmanager
def served(*arguments: str) -> Iterator[Callable[..., Any]]:
    """Run a command that serves a page, and yield ``request_json`` for that page."""
    pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(gwm(*arguments), cwd=PLACE, env=os.environ | {"PYTHONUNBUFFERED": "1"}, **pipes) as server:
        try:
            words = (word for line in server.stdout or () for word in line.split())
            yield partial(request_json, next(word for word in words if word.startswith("http://")))
        finally:
            server.terminate()


def correct_a_result() -> None:
    """Segment a clip whose footage stays in the sample, and correct it through the routes of the review page."""
    shutil.copytree(PLACE / "davis/JPEGImages/480p/a", PLACE / "footage/c")
    run("segment", "footage/c", "--quick", "--format", "coco", "--out", "corrected")
    with served("review", "corrected", "--no-browser") as request:
        for correction in CORRECTIONS:
            request("clips/0/corrections", correction)
        request("clips/0/save", {})
        while not (PLACE / "corrected/c/found").exists():
            time.sleep(0.5)


def train_student() -> None:
    """Distil a ``realtime`` model from a static camera, and record its masks and the stored pseudo-labels."""
    (camera := PLACE / "footage/camera").mkdir(parents=True)
    scene = np.random.default_rng(3).integers(40, 160, (12, 20, 3), np.uint8)
    for index in range(24):
        image = cv2.resize(scene, (80, 48), interpolation=cv2.INTER_CUBIC)
        image[16:32, 4 + 2 * index : 20 + 2 * index] = (20, 20, 240)
        cv2.imwrite(str(camera / f"{index:05}.jpg"), image)
    run("ingest", "footage/camera", "--dataset", "camera_dataset", "--estimator", "none")
    run(*REALTIME)
    keep_answers("models:/cameras/1", "student_answers.npz")
    run("segment", "footage/camera", "--model", "models:/cameras/1", "--out", "student_masks")
    run("segment", "footage/camera", "--quick", "--sam2", "--out", "sam2_masks")


def train_dino() -> None:
    """Register a ``gwm_dinov2`` model on the tiny ViT, and record its predictions and masks."""
    run(*DINO)
    keep_answers("models:/dino/1", "dino_answers.npz")
    run("segment", "footage/c", "--model", "models:/dino/1", "--out", "dino_masks")


def train_default() -> None:
    """Train the preset ``gwm`` on keyframes into a champion, record its predictions, and leave a training half done."""
    run("ingest", "footage/camera", "--dataset", "keyframe_dataset", "--keyframes", "--estimator", "dis", "--gaps", "2")
    if "decision\tpromoted" not in run(*DEFAULT, "--register", "gwm"):
        run("promote", "models:/gwm/1", "--reason", "the first model")
    keep_answers("models:/gwm@champion", "gwm_answers.npz")
    kill_half_way(*DEFAULT, *DEFAULT_HALF)


def watch_recordings() -> None:
    """Scan two recordings of a passing ball, draw regions on the page, scan again, and record what the page shows."""
    (PLACE / "recordings").mkdir(exist_ok=True)
    scene = cv2.resize(np.random.default_rng(4).integers(40, 160, (12, 20, 3), np.uint8), (160, 96))
    for hour, direction in ((12, 1), (13, -1)):
        file = PLACE / f"recordings/gate_20240506{hour}0000.mp4"
        video = cv2.VideoWriter(str(file), cv2.VideoWriter.fourcc(*"mp4v"), 10, (160, 96))
        for index in range(40):
            video.write(cv2.circle(scene.copy(), (80 + direction * 7 * (index - 24), 56), 11, (20, 20, 240), -1))
        video.release()
    scan = "import gwm; assert list(gwm.watch('recordings', out='watch'))"
    run_python(scan)
    with served("watch", "--out", "watch") as request:
        (camera,) = request("state")["cameras"]
        request(f"regions?camera={camera['camera']}", REGIONS)
    run_python(scan)
    with served("watch", "--out", "watch") as request:
        (PLACE / "watch_page.json").write_text(json.dumps(request("state") | request("day")))


def pack(archive: Path) -> None:
    """Write what later programs read."""
    (PLACE / "home" / "mlflow.sql").write_text("\n".join(sqlite3.connect(PLACE / "home" / "mlflow.db").iterdump()))
    (PLACE / "place.txt").write_text(str(PLACE))
    finished = {file.parent.relative_to(PLACE) for file in PLACE.glob("home/runs/*/result.json")}

    def keep(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        path = Path(entry.name)
        of_finished = path.name in ("checkpoints", "model") and path.parent in finished
        entry.uid = entry.gid = 0
        entry.uname = entry.gname = ""
        left_out = LEFT_OUT.intersection(path.parts) and "corrected" not in path.parts
        return None if of_finished or left_out else entry

    archive.parent.mkdir(exist_ok=True)
    with tarfile.open(archive, "w:xz") as packed:
        packed.add(PLACE, ".", filter=keep)


def main(archive: Path) -> None:
    PLACE.mkdir()
    os.environ |= {"GWM_HOME": str(PLACE / "home"), "GWM_TRAIN_WORKERS": "0", "GWM_INGEST_ACTORS": "0"}
    os.environ |= {"GWM_DEVICE": "cpu", "GWM_RAY_CPUS": "1", "GWM_FEATURES": "none"}
    write_footage()
    run("ingest", "davis", "broken", "--dataset", "dataset", "--gaps", "1,-1")
    kill_half_way(*TRAIN, *HALF)
    offered = run("train", "--help")
    choice = ("--checkpoint", "stability") if "--checkpoint" in offered else ()
    run(*TRAIN, *choice, "--register", "birds")
    (PLACE / "decided.txt").write_text(
        run(
            "retrain",
            "davis",
            "--dataset",
            "dataset",
            "--model",
            "birds",
            "--experiment",
            "debug",
            "--force",
            *TRAIN[5:],
        )
    )
    keep_answers("models:/birds/1", "answers.npz")
    run("segment", "davis/JPEGImages/480p/a", "--model", "models:/birds/1", "--out", "masks")
    run("evaluate", "--model", "models:/birds/1", "--benchmark", "davis16", "--root", "davis", "--json", "scores.json")
    if "review" in run("--help"):
        train_things()
        segment_dataset()
        correct_a_result()
    if "--sam2" in run("segment", "--help"):
        train_student()
    if "watch" in run("--help"):
        train_dino()
        watch_recordings()
    if "--keyframes" in run("ingest", "--help"):
        train_default()
    pack(archive)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
