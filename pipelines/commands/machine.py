"""``gwm up``, ``gwm down``, ``gwm status`` and ``gwm doctor``."""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from typing import Annotated

import typer

from pipelines.commands.tables import print_json, print_table
from tasks.base.credentials import SECRET_URIS, conceal, is_concealed, redact
from tasks.base.errors import GwmError


def up(
    prefect_port: Annotated[int, typer.Option(min=1, max=65535, help="Port of the Prefect server.")] = 4200,
    mlflow_port: Annotated[int, typer.Option(min=1, max=65535, help="Port of the MLflow server.")] = 5000,
) -> None:
    """Start a local Prefect server, Prefect worker and MLflow server, and deploy the flows.

    The servers listen on loopback only, and demand the password that is generated in GWM_HOME.

    The deployments ingest GWM_FOOTAGE into GWM_DATASET and train the preset GWM_EXPERIMENT. By default these are
    folders under GWM_HOME, and auto: gwm for train-gwm, and the champion's preset for retraining. A variable
    that is not set keeps its last value. Parameters, schedules and job variables that you have edited stay too.
    """
    from pipelines.runtime import servers
    from pipelines.runtime.environment import PROJECT_ROOT, load_settings
    from pipelines.runtime.password import password_file, write_client_script
    from tasks.registry.versions import list_models

    settings = load_settings()
    if is_concealed(footage := conceal(os.environ.get("GWM_FOOTAGE", ""))):  # Prefect stores it as a parameter
        os.environ[SECRET_URIS] = f"{os.environ.get(SECRET_URIS, '')} {os.environ['GWM_FOOTAGE']}"
        os.environ["GWM_FOOTAGE"] = footage
    api, mlflow = servers.up(
        settings, project_root=PROJECT_ROOT, prefect_port=prefect_port, mlflow_port=mlflow_port, tell=typer.echo
    )
    with suppress(GwmError):  # this repairs the models of earlier releases, which MLflow may serve next
        list_models(settings)
    variables = {"PREFECT_API_URL": api, "MLFLOW_TRACKING_URI": mlflow, "no_proxy": os.environ.get("no_proxy")}
    script = write_client_script(settings, {name: value for name, value in variables.items() if value})
    summary = (
        f"Prefect: {api.removesuffix('/api')}\n"
        f"MLflow:  {mlflow}\n"
        f"To log in, enter the content of {password_file(settings)}; MLflow's user name is gwm.\n\n"
        "To ingest the footage now and train on it:\n"
        f"  source {shlex.quote(str(script))}\n"
        "  prefect deployment run ingest-footage/ingest-footage --watch\n"
        "  prefect deployment run train-gwm/train-gwm --watch"
    )
    typer.echo(redact(summary))


def down() -> None:
    """Stop the servers that `gwm up` started."""
    from pipelines.runtime import servers
    from pipelines.runtime.environment import load_settings

    stopped = servers.down(load_settings())
    typer.echo(f"stopped {', '.join(stopped)}" if stopped else "nothing was running")


def status(
    datasets: Annotated[
        list[str] | None,
        typer.Option(
            "--dataset", help="Repeatable; default: those of the deployments and champions.", show_default=False
        ),
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the complete result as JSON.")] = False,
) -> None:
    """Show servers, deployments, overdue schedules, flow runs, champion models and datasets."""
    from pipelines.runtime.environment import load_settings
    from pipelines.runtime.status import read_status

    found = read_status(load_settings(), datasets or ())
    if as_json:
        print_json(found)
        return
    print_table(found.servers, title="servers")
    if found.deployments:
        print_table(found.deployments, title="deployments")
    if found.overdue:
        print_table(found.overdue, title="overdue schedules (UTC)")
    print_table(found.runs, title="flow runs (UTC)")
    print_table(found.champions, title="champions")
    print_table(found.datasets, title="datasets (UTC)")


def doctor(
    place: Annotated[list[str] | None, typer.Option(help="Additional folder or URI that must be writable.")] = None,
    offline: Annotated[
        bool, typer.Option("--offline", help="Do not check whether missing weights can be downloaded.")
    ] = False,
) -> None:
    """Check packages, accelerators, weights, storage and ports. Exit status 1 if something is broken."""
    from pipelines.runtime.doctor import examine
    from pipelines.runtime.environment import load_settings

    findings = examine(load_settings(), places=tuple(place or ()), offline=offline)
    print_table([vars(finding) for finding in findings], title="doctor")
    broken = sum(finding.status == "fail" for finding in findings)
    typer.echo(f"{len(findings)} checks, {broken} broken")
    if broken:
        raise typer.Exit(1)
