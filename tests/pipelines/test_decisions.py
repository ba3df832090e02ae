"""``gwm promote``, ``gwm rollback`` and ``gwm decisions`` on an MLflow with two versions of a model."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.runtime.environment import load_settings
from tasks.registry.registry import register_model
from tasks.registry.runs import find_or_create_run


def run(*arguments: str) -> str:
    result = CliRunner().invoke(app, arguments)
    return result.output if result.exit_code == 0 else f"exit {result.exit_code}: {result.output}"


@pytest.mark.slow
def test_people_overrule_and_see_why(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.registry.registry.find_damage", lambda *_: None)  # the versions have no files
    for name in ("first", "second"):
        made = find_or_create_run(load_settings(), name, tags={}, params={})
        register_model(load_settings(), name="owls", run_id=made.run_id)
    assert "no decision on 'owls'" in run("decisions", "owls")
    assert run("promote", "models:/owls/1", "--reason", "begin") == "models:/owls@champion is models:/owls/1 now\n"
    run("promote", "models:/owls/2", "--reason", "better at night")
    assert "is models:/owls/1 now, in place of models:/owls/2" in run("rollback", "owls")
    header, *rows = run("decisions", "owls", "--replay").splitlines()
    assert header.split("\t") == ["when (UTC)", "decided", "champion", "why", "again"]
    assert [row.split("\t")[1:4] for row in rows] == [
        ["rollback", "models:/owls/1", "rolled back"],
        ["by hand", "models:/owls/2", "better at night"],
        ["by hand", "models:/owls/1", "begin"],
    ]
    assert [record["champion"] for record in json.loads(run("decisions", "owls", "--json"))][-1] is None
