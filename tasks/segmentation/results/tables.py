"""Exports with one row per object and frame: MOTChallenge text, and CSV for spreadsheets."""

from __future__ import annotations

import csv
import re
from collections.abc import Mapping
from typing import TextIO

from model.masks.regions import regions_in
from model.masks.shapes import Ids
from tasks.footage.frames import Frame
from tasks.segmentation.objects import FoundObject

_COLUMNS = "frame,time_seconds,id,left,top,width,height,centroid_x,centroid_y,area,confidence,name"
_FORMULA_AFTER_SEPARATOR = re.compile(r'(?<=[;\t\r\n])(?=\s*["=+@-])')


class MotWriter:
    """Writes ``frame,id,left,top,width,height,confidence,-1,-1,-1``, where frames and pixels count from 1.

    The last three columns are world coordinates, which 2D tracking leaves at -1. An unknown confidence is 1.

    This is the layout of a tracker's result, also after ``gwm review``. It cannot serve as ground truth: in a
    ``gt.txt``, TrackEval reads column 7 as a flag, which drops rows below 1, and column 8 as a class, which -1 is not.
    """

    def __init__(self, file: TextIO, objects: Mapping[int, FoundObject]) -> None:
        self._file = file
        self._objects = objects

    def write(self, frame: Frame, ids: Ids) -> None:
        """Append the rows of a frame."""
        for number, region in regions_in(ids).items():
            left, top, width, height = region.xywh
            confidence = self._objects[number].confidence
            score = 1 if confidence is None else round(confidence, 4)
            self._file.write(f"{frame.index + 1},{number},{left + 1},{top + 1},{width},{height},{score},-1,-1,-1\n")


class CsvWriter:
    """Writes a table with a header. Frames and pixels count from 0, as in ``objects/`` and COCO."""

    def __init__(self, file: TextIO, objects: Mapping[int, FoundObject]) -> None:
        file.write("\N{BYTE ORDER MARK}")  # without it, Excel assumes the system's code page instead of UTF-8
        self._rows = csv.writer(file)
        self._objects = objects
        self._rows.writerow(_COLUMNS.split(","))

    def write(self, frame: Frame, ids: Ids) -> None:
        """Append the rows of a frame."""
        for number, region in regions_in(ids).items():
            found = self._objects[number]
            geometry = (*region.xywh, *(round(float(axis.mean()), 2) for axis in region.pixels()), region.area)
            confidence = "" if found.confidence is None else round(found.confidence, 4)
            name = spreadsheet_text(found.name) if found.name else ""
            self._rows.writerow([frame.index, round(frame.time_seconds, 4), number, *geometry, confidence, name])


def spreadsheet_text(name: str) -> str:
    """Prefix an apostrophe to a name that a spreadsheet could read as a formula, number, date or boolean.

    CSV quotes do not prevent these conversions. Month names depend on the locale ("mars 2" is a date in French), so
    every name with a digit is escaped. Some locales split rows at semicolons, so a formula after one is escaped too.
    """
    plain = name[0].isalpha() and not any(map(str.isnumeric, name)) and name.strip().lower() not in ("true", "false")
    return ("" if plain else "'") + _FORMULA_AFTER_SEPARATOR.sub("'", name)
