"""Fine-tuning on a small tree in the layout of PASCAL VOC2012, whose classes are plain colours."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from model.methods import build_method
from tasks.base.errors import DatasetError, FootageError, InputError
from tasks.evaluation import pascal_voc
from tasks.evaluation.pascal_voc import FineTuning, VocSplit, fine_tune_on_voc
from tasks.experiment.config import resolve_experiment
from tasks.registry.model_files import Provenance, save_model
from tasks.storage.location import location
from tests.tasks.support.tiny_models import saved_model

DOG = 12


def write_voc(root: Path) -> str:
    """Write four images to train on and two to score: a red dog before blue, with an unannotated outline."""
    splits = {"train": ["a", "b", "c", "d"], "val": ["e", "f"]}
    for folder in ("JPEGImages", "SegmentationClass", "ImageSets/Segmentation"):
        (root / folder).mkdir(parents=True)
    for split, names in splits.items():
        (root / "ImageSets/Segmentation" / f"{split}.txt").write_text("\n".join(names) + "\n")
        for seed, name in enumerate(names):
            classes = np.zeros((64, 80), np.uint8)
            classes[12:52, 14 + 4 * seed : 60] = pascal_voc.NOT_ANNOTATED
            classes[14:50, 16 + 4 * seed : 58] = DOG
            pixels = np.where(classes[..., None] > 0, (220, 30, 30), (20, 40, 200)).astype(np.uint8)
            Image.fromarray(pixels).save(root / "JPEGImages" / f"{name}.jpg")
            picture = Image.fromarray(classes, mode="P")
            picture.putpalette([value for number in range(256) for value in (number, 0, 255 - number)])
            picture.save(root / "SegmentationClass" / f"{name}.png")
    return str(root)


def amd_model(folder: Path) -> str:
    method = {"name": "amd", "image_size": [64, 80], "crop_size": [64, 80], "flow_size": [64, 64], "width_divisor": 16}
    experiment = resolve_experiment({"name": "tiny", "method": method})
    save_model(location(folder), build_method(experiment.method), experiment=experiment, provenance=Provenance())
    return str(folder)


@pytest.mark.slow
def test_classes_are_learned_and_a_stopped_training_goes_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pascal_voc, "CHECKPOINT_EVERY_STEPS", 10)
    root = write_voc(tmp_path / "VOC2012")
    model = amd_model(tmp_path / "model")
    settings = FineTuning(num_steps=30, batch_size=4, learning_rate=0.05, crop_px=64, scales=(0.9, 1.1))
    seen: list[int] = []

    def stop(done: int, total: int, note: str) -> None:
        seen.append(done)
        if done == 15 and len(seen) == 15:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        fine_tune_on_voc(model, root, str(tmp_path / "out"), settings, on_progress=stop)
    scores = fine_tune_on_voc(model, root, str(tmp_path / "out"), settings, on_progress=stop)
    assert seen == [*range(1, 16), *range(11, 31)]
    assert scores.num_images == 2
    assert {number for number, iou in enumerate(scores.by_class) if iou} == {0, DOG}
    assert scores.by_class[DOG] is not None
    assert scores.by_class[DOG] > 0.6
    assert fine_tune_on_voc(model, root, str(tmp_path / "out"), settings) == scores  # all steps are done


@pytest.mark.slow
def test_each_model_has_a_training_of_its_own(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    root = write_voc(tmp_path / "VOC2012")
    out = tmp_path / "out"
    settings = FineTuning(num_steps=1, batch_size=1)
    first, second = (amd_model(tmp_path / name) for name in ("first", "second"))
    steps: list[str] = []
    for model in (first, second, first):
        fine_tune_on_voc(model, root, str(out), settings, on_progress=lambda *_, name=model: steps.append(name))
    assert steps == [first, second]
    mine, _ = sorted(out.glob("voc2012-*.pt"), key=lambda path: path.stat().st_mtime)
    assert "rename" not in caplog.text

    mine.rename(out / "voc2012.pt")  # as an earlier release called it, whatever the model was
    fine_tune_on_voc(first, root, str(out), settings, on_progress=lambda *_: steps.append("anew"))
    assert steps[2:] == ["anew"]
    assert f"rename it to {mine.name}, and run the command again" in caplog.text


def test_another_layout_or_network_is_told(tmp_path: Path) -> None:
    with pytest.raises(DatasetError, match="expected the folder VOC2012"):
        VocSplit(str(tmp_path), "train")
    root = Path(write_voc(tmp_path / "VOC2012"))
    with pytest.raises(InputError, match="expected a dilated ResNet"):
        fine_tune_on_voc(saved_model(tmp_path / "model"), str(root), str(tmp_path / "out"))
    Image.new("P", (3, 3)).save(root / "SegmentationClass" / "a.png")
    with pytest.raises(FootageError, match="is 3x3, its frame 80x64"):
        VocSplit(str(root), "train").read("a")
