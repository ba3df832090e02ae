"""Compares the record of public calls with the code, and brings it up to date."""

from __future__ import annotations

import re
from collections.abc import Collection

from tests.public_calls.breaks import why_broken
from tests.public_calls.calls import Call

RECORD_COMMAND = "python -m tests.public_calls --record"


def broken(recorded: Collection[Call]) -> list[str]:
    """Return a complaint for each recorded call that no longer works."""
    advice = 'expected it to keep working: see "Compatibility" in docs/development.md'
    return [f"{call} is broken, {advice} ({reason})" for call in sorted(recorded) if (reason := why_broken(call))]


def unrecorded(recorded: Collection[Call], offered: Collection[Call]) -> list[str]:
    """Return one complaint if calls are new or accept more than before."""
    if not (new := sorted(set(offered) - set(recorded))):
        return []
    more = f" and {len(new) - 1} more" if len(new) > 1 else ""
    return [f"not yet recorded: {new[0]}{more}. Make private what users do not need, and run `{RECORD_COMMAND}`"]


def undocumented(recorded: Collection[Call], offered: Collection[Call], page: str) -> list[str]:
    """Return a complaint for each new name that the API reference lacks. A new member needs its class there too."""
    sections = {text.partition("\n")[0]: text for text in page.split("\n### ")[1:]}

    def is_documented(call: Call) -> bool:
        owner, _, member = call.name.partition(".")
        return owner in sections and (not member or re.search(rf"`{member}[`(]", sections[owner]) is not None)

    known = {call.path for call in recorded}
    new = [call for call in sorted(offered) if call.path not in known]
    documented = {path for call in filter(is_documented, new) for path in (call.path, call.module)}
    advice = "move it into a private module or, if users need it, add it to docs/api.py"
    missing = [call for call in new if call.path not in documented]
    return [f"{call.path} is a new public name that docs/api.md lacks: {advice}" for call in missing]


def working_again(removed: Collection[Call]) -> list[str]:
    """Return a complaint for each call that is listed as removed, but works."""
    working = (call for call in sorted(removed) if call.name and not why_broken(call))
    return [f"{call} is listed as removed, but works: move its line to the record" for call in working]


def updated(recorded: Collection[Call], offered: Collection[Call]) -> set[Call]:
    """Return the record with today's calls. Each replaces the earlier forms of its name, which it must accept."""
    names = {(call.module, call.name) for call in offered}
    return {*offered, *(call for call in recorded if (call.module, call.name) not in names or why_broken(call))}
