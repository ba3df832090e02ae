"""``gwm promote``, ``gwm rollback`` and ``gwm decisions``: change the champion model, and show its history."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from pipelines.commands.tables import print_json, print_table

if TYPE_CHECKING:
    from tasks.promotion.record import DecisionRecord

Reason = Annotated[str, typer.Option(help="The reason, which is recorded for `gwm decisions`.", show_default=False)]
Name = Annotated[str, typer.Argument(help="Name of the registered model.", show_default=False)]


def promote(
    model: Annotated[str, typer.Argument(help="models:/NAME/3 or models:/NAME@alias.", show_default=False)],
    reason: Reason,
) -> None:
    """Make a model version the champion, overriding the promotion gate.

    The replaced champion gets the alias models:/NAME@previous.
    """
    from pipelines.runtime.environment import load_settings
    from tasks.promotion.ledger import promote as promote_model

    _print_champion(promote_model(model, reason, load_settings()))


def rollback(name: Name, reason: Reason = "rolled back") -> None:
    """Restore the previous champion by swapping the aliases champion and previous."""
    from pipelines.runtime.environment import load_settings
    from tasks.promotion.ledger import roll_back

    _print_champion(roll_back(name, reason, load_settings()))


def decisions(
    name: Name,
    replay: Annotated[
        bool, typer.Option("--replay", help="Recompute each decision from its recorded metrics and compare.")
    ] = False,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print the complete records as JSON, with per-clip metrics.")
    ] = False,
) -> None:
    """List the promotion decisions for a registered model, newest first, with their reasons."""
    from pipelines.runtime.environment import load_settings
    from tasks.base.errors import InputError
    from tasks.promotion.ledger import read_decisions

    records = read_decisions(name, load_settings())
    if not records:
        raise InputError(
            f"no decision on {name!r}: expected a name that was given to gwm train --register or gwm retrain"
        )
    if as_json:
        print_json([record.model_dump(mode="json") for record in records])
        return
    rows = []
    for record in records:
        row = {
            "when (UTC)": f"{record.time:%Y-%m-%d %H:%M}",
            "decided": record.kind,
            "champion": record.challenger if record.promoted else record.champion,
            "why": record.reason,
        }
        if replay:
            again = record.replayed()
            row["again"] = "" if again is None else "same" if again.promote == record.promoted else "DIFFERENT"
        rows.append(row)
    print_table(rows, title=f"decisions on {name}")


def _print_champion(record: DecisionRecord) -> None:
    before = f", in place of {record.champion}" if record.champion else ""
    typer.echo(f"models:/{record.model}@champion is {record.challenger} now{before}")
