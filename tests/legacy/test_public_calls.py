"""The check of public calls finds each kind of break, and lets compatible changes pass."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from model._legacy.importer import Keywords, install
from tests.public_calls import offered
from tests.public_calls.calls import Call, format_calls, parse_calls
from tests.public_calls.record import broken, undocumented, unrecorded, updated, working_again

SHAPES = """
from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import NamedTuple

UNIT = 1

def scale(shape, factor=2, /, rounded=False, *, limit=None, **options): ...

class Size(NamedTuple):
    height: int
    width: int = 1

class Shape(ABC):
    def __init__(self, name):
        self.label = name
    @abstractmethod
    def draw(self, canvas): ...
    def erase(self): ...
    @property
    def area(self): ...
    @staticmethod
    def parse(text): ...
    def __len__(self): ...

@dataclass
class Style:
    colour: str
    depth: int = 1

class Dashed(Style): ...
"""
FILES = {
    "__init__.py": "from shop._tools import cut\n",
    "_tools.py": "def cut(shape): ...\ndef glue(shape): ...\n",
    "shapes.py": SHAPES,
}

Checkout = Callable[[dict[str, str]], set[Call]]


def _forget_shop() -> None:
    for name in [name for name in sys.modules if name.split(".")[0] == "shop"]:
        del sys.modules[name]


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Checkout]:
    """Return a function that makes these files the package ``shop``, and returns its calls as a record stores them."""
    monkeypatch.setattr(offered, "LAYERS", ("shop",))
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    numbers = count()

    def write(files: dict[str, str]) -> set[Call]:
        root = tmp_path / str(next(numbers))
        (root / "shop").mkdir(parents=True)
        for name, source in files.items():
            (root / "shop" / name).write_text(source)
        _forget_shop()
        monkeypatch.syspath_prepend(root)
        importlib.invalidate_caches()
        return set(parse_calls(format_calls(offered.offered_calls(root))))

    yield write
    _forget_shop()


def edited(old: str, new: str) -> dict[str, str]:
    assert sum(source.count(old) for source in FILES.values()) == 1
    return {name: source.replace(old, new) for name, source in FILES.items()}


@pytest.mark.parametrize(
    ("old", "new", "call", "reason"),
    [
        ("UNIT = 1", "", "shapes.UNIT", "no attribute"),
        ("def scale", "def resize", "shapes.scale", "no attribute"),
        ("from shop._tools import cut", "", "cut", "no attribute"),
        ("def cut(shape)", "def cut(shape, knife)", "cut", "missing a required argument"),
        ("def cut(shape)", "def cut(form)", "cut", "form takes the place of shape"),
        ("def cut(shape)", "def cut(*, shape)", "cut", "too many positional"),
        ("def cut(shape)", "def cut(shape, /)", "cut", "positional"),
        ("def cut(shape): ...", "cut = 1", "cut", "no longer takes"),
        ("factor=2", "factor", "shapes.scale", "missing a required argument"),
        ("/, rounded=False", "/, exact=True, rounded=False", "shapes.scale", "exact takes the place of rounded"),
        (", **options", "", "shapes.scale", "**options is missing"),
        ("width: int = 1", "width: int = 1\n    depth: int = 1", "shapes.Size", "no longer unpacks into 2"),
        ("self.label", "self.title", "shapes.Shape.label", "no member"),
        ("def erase(self): ...", "", "shapes.Shape.erase", "no member"),
        ("def __len__(self): ...", "", "shapes.Shape.__len__", "no member"),
        ("def erase", "@abstractmethod\n    def erase", "shapes.Shape", "must now define erase"),
        ("@property", "", "shapes.Shape.area", "was a value"),
        ("def parse(text)", "def parse()", "shapes.Shape.parse", "too many positional"),
        ("def __init__(self, name)", "def __init__(self, name, size)", "shapes.Shape", "missing a required argument"),
        ("depth: int = 1", "", "shapes.Style", "too many positional"),
        ("Dashed(Style)", "Dashed", "shapes.Dashed.colour", "no member"),
    ],
)
def test_a_break_is_found_and_cannot_be_recorded_away(
    checkout: Checkout, old: str, new: str, call: str, reason: str
) -> None:
    recorded = checkout(FILES)
    assert broken(recorded) == []
    today = checkout(edited(old, new))
    complaints = broken(recorded)
    assert any(each.replace("(", " ").startswith(f"shop.{call} ") and reason in each for each in complaints), complaints
    assert broken(updated(recorded, today)) == complaints


def test_a_moved_module_is_a_break_until_it_has_an_alias(checkout: Checkout) -> None:
    recorded = checkout(FILES)
    moved = {name.replace("shapes", "_forms"): source for name, source in FILES.items()}
    today = checkout(moved)
    assert "No module named 'shop.shapes'" in broken(recorded)[0]
    install({"shop.shapes": "shop._forms"}, {})
    assert broken(recorded) == []
    assert updated(recorded, today) == recorded


def test_a_renamed_parameter_is_no_break_if_the_table_translates_it(checkout: Checkout) -> None:
    recorded = checkout(FILES)
    install({}, {"shop": {"cut": Keywords(shape="form")}})
    checkout(edited("def cut(shape)", "def cut(form)"))
    assert broken(recorded) == []


@pytest.mark.parametrize(
    ("old", "new", "call"),
    [
        ("UNIT = 1", "UNIT = 1\nDOZEN = 12", "shop.shapes.DOZEN"),
        ("def cut(shape)", "def cut(shape, knife=None)", "shop.cut(shape,knife=)"),
        ("shape, factor=2, /", "form, by=2, /", "shop.shapes.scale(form,by=,/,rounded=,*,limit=,**options)"),
        ("def erase(self): ...", "def erase(self): ...\n    def fill(self): ...", "shop.shapes.Shape.fill()"),
    ],
)
def test_an_addition_only_has_to_be_recorded(checkout: Checkout, old: str, new: str, call: str) -> None:
    recorded = checkout(FILES)
    today = checkout(edited(old, new))
    assert broken(recorded) == []
    (complaint,) = unrecorded(recorded, today)
    assert call in complaint
    assert "python -m tests.public_calls --record" in complaint
    assert updated(recorded, today) == today


@pytest.mark.parametrize(("old", "new"), [("def glue", "def paste"), ("factor=2", "factor: int = 3")])
def test_private_names_annotations_and_defaults_are_not_recorded(checkout: Checkout, old: str, new: str) -> None:
    assert checkout(FILES) == checkout(edited(old, new))


@pytest.mark.parametrize(
    ("added", "page", "missing"),
    [
        ("shop\n  cut(shape,knife=)", "", []),
        ("shop\n  glue()", "`glue` is only mentioned", ["shop.glue"]),
        ("shop\n  glue()", "\n### glue\n", []),
        ("shop\n  Box.open()", "\n### Box\n\n### Door\n**`open()`**", ["shop.Box.open"]),
        ("shop\n  Box.open()\n  Box.size", "\n### Box\n**`open()`**\n| `size` |", []),
        ("shop.tools\n  saw()", "", ["shop.tools", "shop.tools.saw"]),
        ("shop.tools\n  saw()", "\n### saw\n", []),
    ],
)
def test_a_new_public_name_must_be_in_the_api_reference(added: str, page: str, missing: list[str]) -> None:
    recorded = set(parse_calls("shop\n  cut(shape)\n  Box()\n"))
    complaints = undocumented(recorded, recorded | set(parse_calls(added)), page)
    assert [each.split()[0] for each in complaints] == missing


def test_a_call_that_works_may_not_be_listed_as_removed(checkout: Checkout) -> None:
    checkout(FILES)
    (complaint,) = working_again(set(parse_calls("shop\n  cut(shape)\n  cut(shape,knife)\n  glue\nshop.gone\n  X\n")))
    assert complaint.startswith("shop.cut(shape) is listed as removed")


def test_a_damaged_record_is_refused() -> None:
    with pytest.raises(ValueError, match="got the line '<<<<<<< HEAD'"):
        list(parse_calls("shop\n<<<<<<< HEAD\n"))
