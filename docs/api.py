"""``python docs/api.py`` generates api.md, commands.md and settings.md. A test checks that they are current."""

from __future__ import annotations

import ast
import inspect
import re
import runpy
import textwrap
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import gwm

PAGE = Path(__file__).with_suffix(".md")
_FACTORY = re.compile(r"^field\(default_factory=(?:lambda: (.*)|(.*))\)$")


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
    yield _markdown(ast.get_docstring(node))
    if isinstance(node, ast.ClassDef):
        if rows := list(_field_rows(node)):
            yield "\n".join(["| field | type | default | meaning |", "|---|---|---|---|", *rows])
        for method in node.body:
            if isinstance(method, ast.FunctionDef) and method.name[0] != "_":
                yield f"**`{_signature(method)}`**"
                yield _markdown(ast.get_docstring(method))


def _signature(node: ast.FunctionDef) -> str:
    returns = ast.unparse(node.returns) if node.returns else "None"
    if any(ast.unparse(decorator).endswith("property") for decorator in node.decorator_list):
        return f"{node.name}: {returns}"
    return f"{node.name}({re.sub(r'^(self|cls)(, )?', '', ast.unparse(node.args))}) -> {returns}"


def _field_rows(node: ast.ClassDef) -> Iterator[str]:
    for field, following in pairwise([*node.body, None]):
        if not isinstance(field, ast.AnnAssign) or ast.unparse(field.target).startswith("_"):
            continue
        if not (kind := ast.unparse(field.annotation)).startswith("ClassVar"):
            default = ast.unparse(field.value) if field.value else ""
            default = _FACTORY.sub(lambda match: match[1] or f"{match[2]}()", default)
            text = ast.literal_eval(following.value) if isinstance(following, ast.Expr) else ""
            cells = [f"`{ast.unparse(field.target)}`", f"`{kind}`", default and f"`{default}`", _markdown(text)]
            yield "| " + " | ".join(" ".join(cell.split()).replace("|", r"\|") for cell in cells) + " |"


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
