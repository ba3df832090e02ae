"""Experiments: presets, overrides, and every way to misspell one."""

from __future__ import annotations

import pickle
from pathlib import Path

import pytest
import yaml
from pydantic import ValidationError

from tasks.base.errors import REJECTION_REASONS, ConfigError, FootageError
from tasks.base.settings import Settings
from tasks.experiment.config import available_presets, load_experiment, resolve_experiment

PRESETS = Path(__file__).resolve().parents[2] / "pipelines" / "experiments"


@pytest.mark.parametrize("name", available_presets(PRESETS))
def test_every_preset_resolves_and_has_a_header(name: str) -> None:
    experiment = load_experiment(name, PRESETS)
    assert experiment.name == name
    header = (PRESETS / f"{name}.yaml").read_text()
    for word in ("Command:", "Hardware:", "Time:", "Expected:"):
        assert word in header, f"{name}.yaml does not state {word!r}"


def test_presets_do_not_repeat_defaults() -> None:
    for name in available_presets(PRESETS):
        tree = yaml.safe_load((PRESETS / f"{name}.yaml").read_text())
        method = {"name": tree.get("method", {}).pop("name", "gwm")}
        plain = resolve_experiment({"name": "x", "method": method})
        defaults = {**plain.model_dump(mode="json"), "teacher": plain.teacher.model_dump()}
        for path, value in _leaves(tree):
            default = defaults
            for key in path:
                default = default[key]
            assert value != default, f"{name}.yaml repeats the default of {'.'.join(path)}"


def _leaves(tree: dict[str, object], path: tuple[str, ...] = ()) -> list[tuple[tuple[str, ...], object]]:
    found: list[tuple[tuple[str, ...], object]] = []
    for key, value in tree.items():
        found += _leaves(value, (*path, key)) if isinstance(value, dict) else [((*path, key), value)]
    return found


def test_overrides_are_typed_and_change_the_fingerprint() -> None:
    plain = resolve_experiment({"name": "x"})
    changed = resolve_experiment(
        {"name": "x"}, ["optimisation.num_steps=7", "method.objective=blended", "data.gaps=[1, -1]"]
    )
    assert changed.optimisation.num_steps == 7
    assert changed.method.objective == "blended"
    assert changed.data.gaps == (1, -1)
    assert plain.fingerprint() != changed.fingerprint()
    assert plain.fingerprint() == resolve_experiment({"name": "x"}).fingerprint()


def test_a_resolved_experiment_survives_json() -> None:
    experiment = resolve_experiment({"name": "x"}, ["method.image_size=[64, 112]"])
    assert resolve_experiment(experiment.model_dump(mode="json")) == experiment


@pytest.mark.parametrize(
    ("override", "message"),
    [
        ("optimisation.num_step=7", "num_step: no such key; expected one of num_steps, "),
        ("method.segments=3", "method.segments: no such key; expected one of .*num_segments"),
        ("optimisation.num_steps=[", "is not YAML"),
        ("method.objektive=mixture", "objektive"),
        ("method.objective=mixed", "mixture"),
        ("method.num_segments=1", "num_segments=1"),
        ("method.maskformer.backbon=swin-tiny", "maskformer.backbon: no such key; expected one of backbone, "),
        ("method.maskformer.backbone=vgg", "method.maskformer.backbone: Input should be 'dino-vit-b8'.*got 'vgg'"),
        ("method.maskformer.channels=48", "channels=48: expected a multiple of the 32 groups"),
        ("method.maskformer.channels=64", "has no effect on network='unet'"),
        ("optimisation.learning_rate=-1", "greater than 0"),
        ("optimisation.num_steps", "expected key.path=value"),
        ("name.x=3", "is a value, not a group"),
        ("data.gaps=[0, 1]", "distinct frame gaps other than 0"),
    ],
)
def test_a_wrong_override_names_the_expected_value(override: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        resolve_experiment({"name": "x"}, [override])


def test_an_unknown_preset_lists_the_known_ones() -> None:
    with pytest.raises(ConfigError, match=r"no experiment 'nope'.*debug"):
        load_experiment("nope", PRESETS)


def test_settings_come_from_the_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("GWM_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("GWM_TRAIN_WORKERS", "2")
    settings = Settings()
    assert settings.train_workers == 2
    assert settings.tracking_uri == f"sqlite:///{tmp_path / 'home' / 'mlflow.db'}"
    assert Settings(mlflow_tracking_uri="http://127.0.0.1:5000").artifact_root is None
    with pytest.raises(ValidationError):
        Settings(train_workers=-1)


def test_errors_survive_pickling_between_processes() -> None:
    error = pickle.loads(pickle.dumps(FootageError("corrupt", "frame 7 of a.mp4")))
    assert (error.reason, error.detail) == ("corrupt", "frame 7 of a.mp4")
    assert "corrupt" in REJECTION_REASONS


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_presets_load_in_every_unicode(tmp_path: Path, encoding: str) -> None:
    text = (PRESETS / "debug.yaml").read_text(encoding="utf-8").replace("\n", "\r\n")
    (tmp_path / "mine.YML").write_bytes(f"# für Vögel\r\n{text}".encode(encoding))
    assert load_experiment("mine", tmp_path).optimisation == load_experiment("debug", PRESETS).optimisation


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (
            "# debug\n# für Vögel".encode("latin-1"),
            r"mine.yaml, line 2: byte 0xfc is not utf-8; save .* as UTF-8",
        ),
        (b"method:\n\tbase_channels: 4", r"mine.yaml, line 2: .*YAML takes no tabs"),
        (b"method: [", r"mine.yaml, line 1: "),
        (b"method: \x01", r"mine.yaml is not YAML: .*#x0001"),
        (b"- method", r"mine.yaml: expected groups of settings"),
        (b"500", r"mine.yaml: expected groups of settings"),
        (b"", r"mine.yaml is empty: write settings into it"),
    ],
)
def test_a_preset_that_can_not_be_read_is_named_with_the_cause(tmp_path: Path, content: bytes, message: str) -> None:
    (tmp_path / "mine.yaml").write_bytes(content)
    with pytest.raises(ConfigError, match=message):
        load_experiment("mine", tmp_path)
