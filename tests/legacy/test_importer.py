"""The mechanism behind the tables of aliases, on a small package of its own."""

from __future__ import annotations

import importlib
import pickle
import runpy
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from model._legacy.importer import install

SOURCES = {
    "__init__.py": "",
    "shapes.py": "class Box:\n    def __init__(self, side):\n        self.side = side\n\nUNIT = 1\n_hidden = 2\n",
    "lazy.py": "def __getattr__(name):\n    if name == 'own':\n        return 3\n    raise AttributeError(name)\n",
    "wrappers.py": "area = property(lambda box: box.side**2)\n\ndef scaled(box, by):\n    return box.side * by\n",
}
MODULES = {"shop.forms": "shop.shapes", "shop.forms.flat": "shop.forms", "shop.stale": "shop.shapes"}
NAMES = {
    "shop.forms": {"Square": "shop.shapes:Box"},
    "shop.split": {"ONE": "shop.forms:UNIT"},
    "shop.lazy": {"ONE": "shop.shapes:UNIT"},
    "shop.shapes": {
        "Crate": "shop.shapes:Box",
        "Box.edge": "side",
        "Box.area": "shop.wrappers:area",
        "Box.scaled": "shop.wrappers:scaled",
    },
}


@pytest.fixture(autouse=True)
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    (tmp_path / "shop/stale/__pycache__").mkdir(parents=True)
    for name, source in SOURCES.items():
        (tmp_path / "shop" / name).write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    install(MODULES, NAMES)
    yield
    for name in [name for name in sys.modules if name.split(".")[0] == "shop"]:
        del sys.modules[name]


@pytest.mark.parametrize("module", MODULES)
def test_a_moved_module_has_the_names_of_its_successor(module: str) -> None:
    assert importlib.import_module(module).Box is importlib.import_module("shop.shapes").Box


def test_a_renamed_name_is_the_same_object_in_a_moved_and_in_an_existing_module() -> None:
    from shop.forms import Square
    from shop.shapes import Box, Crate

    assert Square is Crate is Box
    assert pickle.loads(b"cshop.forms\nSquare\n.") is Box


def test_a_module_without_one_successor_has_only_its_listed_names() -> None:
    from shop.split import ONE

    assert ONE == 1
    with pytest.raises(ImportError, match="cannot import name 'Box'"):
        from shop.split import Box  # noqa: F401
    with pytest.raises(ModuleNotFoundError):
        import shop.unknown  # noqa: F401


def test_a_star_import_of_a_moved_module_gives_its_public_names() -> None:
    names: dict[str, object] = {}
    exec("from shop.forms import *", names)
    assert names.keys() - {"__builtins__"} == {"Box", "Square", "UNIT"}


def test_a_module_keeps_its_own_getattr() -> None:
    from shop import lazy

    assert (lazy.own, lazy.ONE) == (3, 1)
    assert not hasattr(lazy, "other")


def test_legacy_members_are_attributes_properties_and_methods() -> None:
    from shop.shapes import Box

    box = Box(3)
    assert (box.edge, box.area, box.scaled(2)) == (3, 9, 6)


def test_a_target_is_imported_only_when_it_is_used() -> None:
    import shop.forms

    assert "shop.shapes" not in sys.modules
    assert shop.forms.UNIT == 1
    assert "shop.wrappers" not in sys.modules


def test_a_module_with_aliases_still_runs_as_a_script() -> None:
    assert runpy.run_module("shop.shapes", run_name="__main__")["UNIT"] == 1
