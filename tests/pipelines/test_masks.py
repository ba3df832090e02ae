"""What ``gwm segment`` is asked for: options that do not go together are refused before the work."""

from __future__ import annotations

from typing import Any

import pytest
from PIL import Image

import gwm
from model.video import presets
from pipelines.commands.output import notable, segment
from pipelines.masks import choose_predictor
from tasks.base.errors import ConfigError, InputError
from tasks.weights.bundled import MOTION_MODEL, THINGS_MODEL


@pytest.mark.parametrize(
    ("model", "given", "message"),
    [
        (None, {"adapt_steps": 20}, "adapt_steps=20 without a model"),
        (None, {"crf": "gwm"}, "crf=gwm without a model"),
        (str(MOTION_MODEL), {"quick": True}, "quick does not apply to a model of the method"),
    ],
)
def test_options_that_do_not_go_together(model: str | None, given: dict[str, Any], message: str) -> None:
    choose_predictor(model)
    with pytest.raises((ConfigError, InputError), match=message):
        choose_predictor(model, **given)


def test_a_model_that_learned_things_is_looked_through_as_closely_as_wanted() -> None:
    spec = choose_predictor(str(THINGS_MODEL), quick=True, crf="rcf", resting=True)
    assert spec.preset == presets.QUICK_RESTING.with_settings(refinement=spec.preset.refinement)
    assert spec.preset.crf == "rcf"


def test_python_refuses_them_too() -> None:
    with pytest.raises(InputError, match="quick does not apply to a model of the method"):
        gwm.segment(Image.new("RGB", (64, 40)), model=str(MOTION_MODEL), quick=True)
    with pytest.raises(InputError, match=r"min_size=2\.0: expected a fraction"):
        gwm.segment("holiday.mp4", min_size=2)


def test_the_hint_to_name_a_folder_ends_what_the_command_prints(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    rows = [{"clip": f"frame{number}", "status": "done"} for number in range(3)]
    result = {"clips": rows, "page": "out/index.html", "ignored_files": {}, "hint": "name their folder"}
    monkeypatch.setattr("pipelines.masks.write_masks", lambda *_, **__: result)
    segment(["frame0.jpg", "frame1.jpg", "frame2.jpg"])
    assert capsys.readouterr().out.splitlines()[-1] == "name their folder"


def test_masks_are_reviewed_right_after(monkeypatch: pytest.MonkeyPatch) -> None:
    result = {"clips": [{"clip": "fox"}], "page": "out/index.html", "ignored_files": {}, "hint": None}
    shown: list[tuple[str, list[str]]] = []
    monkeypatch.setattr("pipelines.masks.write_masks", lambda *_, **__: result)
    monkeypatch.setattr("pipelines.commands.output.show", lambda folder, first: shown.append((folder, first)))
    segment(["fox.mp4"], out="out")
    assert shown == []
    segment(["fox.mp4"], out="out", look=True)
    assert shown == [("out", ["fox"])]


def test_of_many_clips_a_terminal_shows_those_to_look_at() -> None:
    rows = [{"clip": number, "status": "rejected: corrupt" if number == 7 else "done"} for number in range(41)]
    assert list(notable(rows)) == [rows[7]]
    assert notable(rows[:40]) == rows[:40]
