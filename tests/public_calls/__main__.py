"""Checks the public Python calls against their record."""

from __future__ import annotations

import argparse
import sys

from tests.architecture import ROOT
from tests.public_calls.calls import format_calls, parse_calls
from tests.public_calls.offered import offered_calls
from tests.public_calls.record import RECORD_COMMAND, broken, undocumented, unrecorded, updated, working_again

RECORD = ROOT / "tests/resources/public_calls.txt"
REMOVED = ROOT / "tests/resources/removed_calls.txt"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true", help="first add the calls of the working tree to the record")
    is_recording = parser.parse_args().record
    recorded = set(parse_calls(RECORD.read_text()))
    offered = set(offered_calls(ROOT))
    accidental = undocumented(recorded, offered, (ROOT / "docs/api.md").read_text())
    if is_recording and not accidental:
        recorded = updated(recorded, offered)
        RECORD.write_text(f"# Written by `{RECORD_COMMAND}`. These calls keep working.\n{format_calls(recorded)}")
    removed = set(parse_calls(REMOVED.read_text()))
    complaints = [*broken(recorded), *working_again(removed), *(accidental or unrecorded(recorded, offered))]
    print("\n".join(complaints) or f"{len(recorded)} public calls work")
    return 1 if complaints else 0


if __name__ == "__main__":
    sys.exit(main())
