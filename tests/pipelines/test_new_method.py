"""A method and a teacher that only the tests know go through retraining and the gate."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest
from torch import Tensor
from torch.nn import functional as F

from model.methods import METHODS
from model.types import FramePair, LossTerms
from model.video.presets import PredictorConfig
from pipelines.retrain import retrain_on_new_footage
from pipelines.runtime.environment import load_settings
from pipelines.train import train_gwm
from tasks.dataset.publish import publish
from tasks.promotion.ledger import promote, read_decisions
from tasks.training.data.teachers import TEACHERS
from tests.pipelines.test_default_training import RedTeacher
from tests.tasks.support.training_data import write_clip, write_dataset
from tests.tasks.training.test_new_method import Colour, ToyConfig, experiment


class Taught(Colour):
    """Learns from pseudo-labels alone."""

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        return {"seen": F.interpolate(pair.image[None], (48, 80))[0]}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        return LossTerms(total=0 * self.threshold, masks=self.segment(batch["seen"]).probabilities)


@pytest.mark.always
@pytest.mark.usefixtures("prefect_server")
def test_a_new_method_with_a_teacher_is_retrained_and_promoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(METHODS, "colour", (ToyConfig, Taught))
    monkeypatch.setitem(TEACHERS, "red", PredictorConfig(name="red", pipeline=RedTeacher()))
    monkeypatch.setenv("GWM_INGEST_ACTORS", "0")  # no other process knows the method
    monkeypatch.setattr("pipelines.resolve.EXPERIMENTS", tmp_path)
    preset = experiment("colour", "teacher.preset=red", "teacher.mask_weight=1")
    (tmp_path / "toy.yaml").write_text(preset.model_dump_json(exclude={"name"}))
    dataset = write_dataset(tmp_path / "dataset", num_frames=(12,), gaps=(2,))
    blind = train_gwm(dataset, "toy", overrides=["optimisation.num_steps=1"], register_as="toys")
    assert "has collapsed" in blind["decision"]
    promote(blind["registered"], "to be replaced", load_settings())

    publish(dataset, [shard for clip in range(1, 5) for shard in write_clip(Path(dataset), clip, 12, (2,))])
    given = {"overrides": ["optimisation.num_steps=30"], "allow_empty": True, "force": True}
    won, tied = (retrain_on_new_footage([str(tmp_path / "nowhere")], dataset, "toys", **given) for _ in range(2))
    assert (won["outcome"], tied["outcome"]) == ("promoted", "kept")
    assert won["reason"].startswith("better than the champion")
    assert won["reason"] == won["verdict"]
    assert [each.replayed().promote for each in read_decisions("toys", load_settings())[:2]] == [False, True]
