"""``python -m pipelines.runtime.deploy``: creates or updates the work pool, its queues and the flows of prefect.yaml.

Unlike ``prefect deploy``, it keeps what users have edited on the server. Each deployment records the defaults that it
was last given in a comment at the end of its description, so one request writes the defaults and their record. A value
that differs from the record is an edit. Run it in the folder that contains ``pipelines``. It can be killed at any time.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import typer
import yaml
from prefect.client.orchestration import SyncPrefectClient, get_client
from prefect.client.schemas.actions import DeploymentScheduleCreate, DeploymentUpdate, WorkPoolCreate
from prefect.client.schemas.responses import DeploymentResponse
from prefect.client.schemas.schedules import CronSchedule
from prefect.events.schemas.automations import AutomationCore
from prefect.events.schemas.deployment_triggers import DeploymentEventTrigger
from prefect.exceptions import ObjectNotFound
from prefect.flows import Flow, load_flow_from_entrypoint
from prefect.workers.process import ProcessWorker

from pipelines.runtime.edits import (
    Entry,
    clear_secrets,
    differences,
    former_defaults,
    job_variables_of,
    parse_entry,
    references_in,
    with_edits,
    without_references,
)
from pipelines.runtime.environment import AUTO, load_settings
from pipelines.runtime.servers import WORK_POOL, given_variables, module
from pipelines.runtime.upgrade import REMOVED_DEPLOYMENT, upgraded_defaults, upgraded_parameters
from tasks.base.credentials import redact
from tasks.base.documents import load_yaml, read_document
from tasks.base.settings import Settings

SERIAL_QUEUES = ("ingest", "retrain", "segment")  # work queues with a concurrency limit of 1, used in prefect.yaml

_RECORD = "\n\n<!-- The defaults at the last deployment: {} -->"
_RECORD_PATTERN = re.compile(_RECORD.strip().format("(.*)"))
_PLACES = (
    "footage: {GWM_FOOTAGE} (GWM_FOOTAGE)\n"
    "dataset: {GWM_DATASET} (GWM_DATASET)\n"
    "masks:   {GWM_MASKS} (GWM_MASKS; once the schedule of segment-new-footage is resumed)\n"
    "preset:  {GWM_EXPERIMENT} (GWM_EXPERIMENT)"
)
_NOT_MERGED = (
    "{}: deployed by `prefect deploy`, because prefect.yaml has keys or placeholders of your own there. "
    "That resets edits on the server, so make them in the file"
)
_CLEAR_TEXT = (
    "{} has stored the secret {} in clear text, where every user of the server can read it. Replace the secret, and "
    "refer to a Secret block instead; see docs/clusters.md#secrets"
)

_Tree = dict[str, Any]


def _main() -> None:
    with get_client(sync_client=True) as client:
        create_pool(client)
        silent_runs = AutomationCore.model_validate(_read("silent_runs.yaml"))
        if not client.read_automations_by_name(silent_runs.name):
            client.create_automation(silent_runs)
        project = _read("prefect.yaml")
        steps = {key: project[key] for key in ("build", "push", "pull") if project.get(key) is not None}
        for line in deploy_flows(client, [steps | template for template in project["deployments"]]):
            typer.echo(redact(line))


def _read(name: str) -> _Tree:
    """Return a file beside this module: a link in a clone, and a copy in a package."""
    return load_yaml(read_document(Path(__file__).with_name(name)), name)


def create_pool(client: SyncPrefectClient) -> None:
    """Create the work pool and the queues that run one flow at a time, where they are missing."""
    if WORK_POOL not in [pool.name for pool in client.read_work_pools()]:
        template = ProcessWorker.get_default_base_job_template()
        client.create_work_pool(WorkPoolCreate(name=WORK_POOL, type="process", base_job_template=template))
    present = [queue.name for queue in client.read_work_queues(work_pool_name=WORK_POOL)]
    for name in SERIAL_QUEUES:
        if name not in present:
            client.create_work_queue(name, concurrency_limit=1, work_pool_name=WORK_POOL)


def deploy_flows(client: SyncPrefectClient, templates: list[_Tree]) -> list[str]:
    """Deploy entries of prefect.yaml, and return lines about the variables in use and the edits that were kept.

    A variable that is not set in the environment keeps its value of the last deployment.
    """
    deployments = client.read_deployments()
    records = {each.name: _record_of(each) for each in deployments}
    in_order = (records.get(template["name"]) for template in templates)  # the first is the newest
    previous: _Tree = next((record["variables"] for record in in_order if record), {})
    variables = default_variables(load_settings()) | previous | given_variables()
    lines = [_PLACES.format(**variables), *_secret_warnings(client, deployments)]
    for each in deployments:
        if (each.name, each.entrypoint) == REMOVED_DEPLOYMENT:
            client.delete_deployment(each.id)
            lines.append(f"deleted {each.name}: run segment-footage with adapt_steps instead")
    others = []
    for template in templates:
        if entry := parse_entry(template, variables):
            lines += [f"{entry.name} keeps your edit of {path}" for path in _deploy(client, entry, template, variables)]
        else:
            others.append(template)
    if others:
        _deploy_by_prefect(client, others, variables)
        lines.append(_NOT_MERGED.format(", ".join(template["name"] for template in others)))
    return lines


def default_variables(settings: Settings) -> dict[str, str]:
    """Return the defaults of the variables of prefect.yaml: folders in GWM_HOME, and each run chooses its preset."""
    home = settings.home_path
    if "GWM_FOOTAGE" not in os.environ:
        (home / "footage").mkdir(exist_ok=True)
    return {
        "GWM_FOOTAGE": str(home / "footage"),
        "GWM_DATASET": str(home / "dataset"),
        "GWM_MASKS": str(home / "masks"),
        "GWM_EXPERIMENT": AUTO,
    }


def _secret_warnings(client: SyncPrefectClient, deployments: list[DeploymentResponse]) -> Iterator[str]:
    """Yield a line for each secret that some of the pool's deployments have in clear text."""
    known = [str(each.data.get("value")) for each in client.read_block_documents_by_type("secret")]
    owners = defaultdict[str, list[str]](list)
    for each in (each for each in deployments if each.work_pool_name == WORK_POOL):
        for path in clear_secrets(each.model_dump(include={"parameters", "job_variables"}), known):
            owners[path].append(each.name)
    return (_CLEAR_TEXT.format(", ".join(names), path) for path, names in owners.items())


def _deploy_by_prefect(client: SyncPrefectClient, templates: list[_Tree], variables: dict[str, str]) -> None:
    """``prefect deploy`` would store the values of blocks, so the references are added afterwards."""
    references = {template["name"]: references_in(job_variables_of(template)) for template in templates}
    plain = [
        each | {"work_pool": without_references(each["work_pool"])} if "work_pool" in each else each
        for each in templates
    ]
    with NamedTemporaryFile("w", suffix=".yaml") as file:
        yaml.safe_dump({"deployments": plain}, file)
        command = module("prefect", "--no-prompt", "deploy", "--all", "--prefect-file", file.name)
        subprocess.run(command, env=os.environ | variables, check=True)
    for each in client.read_deployments():
        if each.work_pool_name == WORK_POOL and (own := references.get(each.name)):
            job_variables = each.job_variables | {"env": each.job_variables["env"] | own}
            client.update_deployment(each.id, DeploymentUpdate(job_variables=job_variables))


def _deploy(client: SyncPrefectClient, entry: Entry, template: _Tree, variables: dict[str, str]) -> list[str]:
    """Create or update one deployment, and return the paths of its edited values."""
    flow: Flow[..., Any] = load_flow_from_entrypoint(entry.entrypoint)
    defaults = _defaults(entry, variables)
    code: _Tree = {
        "entrypoint": entry.entrypoint,
        "parameter_openapi_schema": flow.parameters.model_dump_for_openapi(),
        "pull_steps": [{"prefect.deployments.steps.set_working_directory": {"directory": str(Path.cwd())}}],
        "version": flow.version,
    }
    try:
        deployment = client.read_deployment_by_name(f"{flow.name}/{entry.name}")
    except ObjectNotFound:
        flow_id = client.create_flow_from_name(flow.name)
        fields = code | defaults["values"] | {"work_pool_name": WORK_POOL, "enforce_parameter_schema": True}
        deployment = client.read_deployment(client.create_deployment(flow_id, entry.name, **fields))
    record = _record_of(deployment)
    if record or not deployment.schedules:  # those of an earlier release may be the user's own, without a slug
        _merge_schedules(client, deployment, record["schedules"] if record else {}, defaults["schedules"])
    if not record or record["triggers"] != defaults["triggers"]:
        _replace_triggers(client, deployment, defaults["triggers"])

    present = {name: getattr(deployment, name) for name in defaults["values"]}
    values = with_edits(record["values"] if record else former_defaults(template, present), present, defaults["values"])
    values = values | {"parameters": upgraded_parameters(entry.name, values["parameters"])}
    description = (flow.description or "") + _RECORD.format(json.dumps(defaults).replace(">", "\\u003e"))
    if description != deployment.description or any(getattr(deployment, name) != code[name] for name in code):
        fields = code | values | {"description": description, "work_pool_name": deployment.work_pool_name}
        if not record:
            fields["concurrency_limit"] = None  # earlier releases had one, whose lease ends runs in a server's outage
        client.update_deployment(deployment.id, DeploymentUpdate(**fields))
    return list(differences(values, defaults["values"]))


def _record_of(deployment: DeploymentResponse) -> _Tree | None:
    found = _RECORD_PATTERN.search(deployment.description or "")
    return upgraded_defaults(json.loads(found[1])) if found else None


def _defaults(entry: Entry, variables: dict[str, str]) -> _Tree:
    """Return the record of an entry of prefect.yaml."""
    return {
        "variables": variables,
        "values": {"parameters": entry.parameters, **entry.work_pool.model_dump(exclude={"name"})},
        "schedules": {schedule.slug: schedule.model_dump() for schedule in entry.schedules},
        "triggers": entry.triggers,
    }


def _merge_schedules(client: SyncPrefectClient, deployment: DeploymentResponse, former: _Tree, new: _Tree) -> None:
    """Create, change and delete schedules as the file does, except those that the user has changed or deleted."""
    by_slug = {each.slug: each for each in deployment.schedules if each.slug}
    present = {
        slug: {"slug": slug, "active": each.active, **each.schedule.model_dump(include={"cron", "timezone"})}
        for slug, each in by_slug.items()
    }
    merged = with_edits(former, present, new)
    for slug in present.keys() - merged.keys():
        client.delete_deployment_schedule(deployment.id, by_slug[slug].id)
    for slug, fields in merged.items():
        is_cron = slug not in by_slug or isinstance(by_slug[slug].schedule, CronSchedule)
        if fields == present.get(slug) or not is_cron:
            continue
        cron = CronSchedule(cron=fields["cron"], timezone=fields["timezone"])
        if slug in present:
            client.update_deployment_schedule(deployment.id, by_slug[slug].id, fields["active"], cron)
        else:
            schedule = DeploymentScheduleCreate(schedule=cron, slug=slug, active=fields["active"])
            client.create_deployment_schedules(deployment.id, [schedule])


def _replace_triggers(client: SyncPrefectClient, deployment: DeploymentResponse, triggers: list[_Tree]) -> None:
    """Create or update the automations that start a deployment, under the names that ``prefect deploy`` gives them."""
    for number, fields in enumerate(triggers, 1):
        trigger = DeploymentEventTrigger(name=f"{deployment.name}__automation_{number}", **fields)
        trigger.set_deployment_id(deployment.id)
        automation = trigger.as_automation()
        if found := client.read_automations_by_name(automation.name):
            kept = found[0].model_dump(include={"name", "description", "enabled"})
            updated = AutomationCore(trigger=automation.trigger, actions=automation.actions, **kept)
            client.update_automation(found[0].id, updated)
        else:
            client.create_automation(automation)


if __name__ == "__main__":
    _main()
