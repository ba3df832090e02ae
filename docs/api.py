"""``python docs/api.py`` generates api.md, commands.md and settings.md. A test checks that they are current."""

from __future__ import annotations

import ast
import inspect
import re
import runpy
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import gwm

PAGE = Path(__file__).with_suffix(".md")


def pages() -> dict[Path, str]:
    """Return the text of every generated page."""
    reference = runpy.run_path(str(PAGE.with_name("reference.py")))
    others = {PAGE.with_stem(name): reference[f"render_{name}"]() for name in ("commands", "settings")}
    return {PAGE: render(), **others}


def render() -> str:
    """Return the API page."""
    members = (getattr(gwm, name) for name in sorted(gwm.__all__, key=_functions_first))
    blocks = ["# API reference", "These are the names of `import gwm`. `python docs/api.py` generates this page."]
    blocks += [block for member in members for block in _describe(member)]
    return "\n\n".join(filter(None, blocks)) + "\n"


def _functions_first(name: str) -> tuple[bool, bool, bool]:
    return name.endswith("Error"), name[0].isupper(), name != "segment"


def _describe(member: Any) -> Iterator[str]:
    node = ast.parse(textwrap.dedent(inspect.getsource(member))).body[0]
    assert isinstance(node, ast.FunctionDef | ast.ClassDef)
    yield f"## {node.name}"
    if isinstance(node, ast.FunctionDef):
        yield f"`{_signature(node)}`"
    yield _with_types(_markdown(ast.get_docstring(node)), node)
    if isinstance(node, ast.ClassDef):
        for method in node.body:
            if isinstance(method, ast.FunctionDef) and method.name[0] != "_":
                yield f"**`{_signature(method)}`**"
                yield _markdown(ast.get_docstring(method))


def _signature(node: ast.FunctionDef) -> str:
    returns = ast.unparse(node.returns) if node.returns else "None"
    if any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list):
        return f"{node.name}: {returns}"
    return f"{node.name}({re.sub(r'^(self|cls)(, )?', '', ast.unparse(node.args))}) -> {returns}"


def _with_types(text: str, node: ast.FunctionDef | ast.ClassDef) -> str:
    """Add the annotation of each field to its entry under ``Attributes``."""
    for field in (each for each in node.body if isinstance(each, ast.AnnAssign)):
        name = ast.unparse(field.target)
        text = text.replace(f"\n- {name}: ", f"\n- {name} (`{ast.unparse(field.annotation)}`): ")
    return text


def _markdown(docstring: str | None) -> str:
    """Convert double backticks, and turn the sections of a Google-style docstring into lists."""
    lines = []
    in_section = False
    for line in re.sub(r"(?<!`)``(?!`)", "`", docstring or "").splitlines():
        if line in ("Args:", "Returns:", "Raises:", "Attributes:"):
            in_section = True
            line = f"*{line}*\n"
        elif in_section and line.startswith("    "):
            line = f"  {line.strip()}" if line.startswith("        ") else f"- {line.strip()}"
        elif line:
            in_section = False
        lines.append(line)
    return "\n".join(lines)


if __name__ == "__main__":
    for page, text in pages().items():
        page.write_text(text)
