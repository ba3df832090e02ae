"""Reads the table of MOTChallenge, whose frames and pixels count from 1."""

from __future__ import annotations

import re

import numpy as np
from jaxtyping import Float

from tasks.base.errors import DatasetError

COLUMNS = "frame,id,left,top,width,height,mark"

CLASS_NAMES_FILE = "labels.txt"
"""CVAT writes the names of the classes in column 8 into this file beside the table, one per line."""


def parse_table(text: str, file: str) -> Float[np.ndarray, "n columns"]:
    """Return the rows of the file named ``file``. Raises DatasetError if it is malformed."""
    rows: list[list[float]] = []
    for number, line in enumerate(text.splitlines(), 1):
        if not (words := cells_of(line)):
            continue
        try:
            row = list(map(float, words))
        except ValueError:
            row = []
        is_complete = len(row) >= 7 and len(row) == len(rows[0] if rows else row) and all(abs(x) < 2**53 for x in row)
        if not (is_complete and row[0] >= 1 and row[0].is_integer() and row[1].is_integer()):
            raise DatasetError(
                f"{file}, line {number} is {line[:80]!r}; expected the numbers {COLUMNS}, with whole ids, frames "
                "from 1, and equally many columns in all lines"
            )
        rows.append(row)
    return np.array(rows) if rows else np.zeros((0, 7))


def cells_of(line: str) -> list[str]:
    """Split a row, also as spreadsheets save it: with semicolons or tabs, quotes, and decimal commas."""
    if re.fullmatch(r'"?sep=."?', line):  # Excel's declaration of the separator
        return []
    for separator in ";\t":
        if len(cells := line.replace('"', "").strip(f"{separator} ").split(separator)) >= 7:
            return [cell.strip(", ").replace(",", ".") for cell in cells if cell or separator == ";"]
    return re.findall(r'[^\s,;"]+', re.sub(r'"(-?\d+),(\d+)"', r"\1.\2", line))


def classes_in(table: Float[np.ndarray, "n columns"]) -> Float[np.ndarray, " n"] | None:
    """Return the class of each row, from 1; None for a table without any, such as one of MOT15."""
    return table[:, 7] if table.shape[1] in (8, 9) and (table[:, 7] != -1).any() else None
