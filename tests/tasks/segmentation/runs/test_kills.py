"""Masks of videos on S3, into S3, while the driver, its workers and the server are killed at random, by seed."""

from collections import defaultdict

import cv2
import numpy as np
import pytest

from tasks.segmentation.results.gallery import read_page
from tasks.segmentation.results.result_folder import FOOTAGE_FILE, RESULT_FILE, UNFINISHED_FILE, ResultFolder
from tasks.storage.location import location
from tests.tasks.segmentation.runs.test_segment import write_video
from tests.tasks.segmentation.test_dataset import HERE
from tests.tasks.support.killed_masks import of_footage
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.tormentor import Tormentor

NUM_CLIPS = 300


def files_by_clip(out):
    files = defaultdict(set)
    for file in out.list(recursive=True):
        clip, _, name = file.uri.removeprefix(f"{out.uri}/").partition("/")
        if name not in ("", UNFINISHED_FILE):  # which is removed last, and means nothing beside a result
            files[clip].add(name)
    return files


def pixels(file):
    return cv2.imdecode(np.frombuffer(file.read_bytes(), np.uint8), cv2.IMREAD_GRAYSCALE)


@pytest.mark.timeout(3600)  # it takes 17 minutes beside one busy process
@pytest.mark.minutes(cpu=17)
def test_every_video_has_its_masks_once_whatever_is_killed(ray_cluster, s3_store, s3_root, tmp_path):
    footage = location(s3_root) / "footage"
    out = location(s3_root) / "out"
    model = saved_model(tmp_path / "model")
    kinds = {f"clip{number:03d}": f"of{2 + number % 3}" for number in range(NUM_CLIPS)}
    videos = {f"of{length}": write_video(tmp_path / f"few/of{length}.mp4", length) for length in (2, 3, 4)}
    for clip, kind in kinds.items():
        (footage / f"{clip}.mp4").upload(videos[kind])
    undisturbed = location(tmp_path / "undisturbed")
    of_footage(HERE, model, str(tmp_path / "few"), undisturbed.uri)
    expected = files_by_clip(undisturbed)

    def require_whole():
        for clip, names in files_by_clip(out).items():
            required = expected[kinds[clip]] - {FOOTAGE_FILE}  # this cache is written after the result is published
            assert RESULT_FILE not in names or names >= required, clip

    tormentor = Tormentor(["footage", model, footage.uri, out.uri], s3_store, seed=NUM_CLIPS)
    assert tormentor.run(require_whole, clips_between=40)["num_clips"] == NUM_CLIPS
    assert set(tormentor.kills) == {"driver", "worker", "server"}
    assert files_by_clip(out) == {clip: expected[kind] for clip, kind in kinds.items()}
    assert list(read_page(out / "index.html")) == list(kinds)
    for clip, kind in kinds.items():
        assert np.array_equal(pixels(out / clip / "masks/00001.png"), pixels(undisturbed / kind / "masks/00001.png"))
    written = ResultFolder(out).clips()
    of_footage(HERE, model, footage.uri, out.uri)
    assert ResultFolder(out).clips() == written
