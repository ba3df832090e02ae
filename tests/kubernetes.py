"""Builds ``infra/kustomization.yaml``, and derives what Kubernetes and the KubeRay operator would run from it."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any

import yaml

from tests.architecture import ROOT

KUSTOMIZE = shutil.which("kustomize", path=f"{sys.prefix}/kustomize/bin{os.pathsep}{os.environ['PATH']}")
NO_KUSTOMIZE = "no kustomize: `make test-slow` installs it if micromamba is on the PATH"
HEAD = "gwm-ray-head-svc"
BUCKET = "gwm"
SECRETS = {
    "gwm-ray": {"auth_token": "a token of the tests"},
    "gwm-password": {"password": "a-password-of-the-tests"},
    "gwm-s3": {
        "AWS_ENDPOINT_URL": "http://s3:9000",
        "AWS_REGION": "us-east-1",
        "AWS_ACCESS_KEY_ID": "gwm:gwm",
        "AWS_SECRET_ACCESS_KEY": "secret",
    },
}


@dataclass(frozen=True)
class Pod:
    container: Mapping[str, Any]
    command: list[str]
    variables: dict[str, str]


@cache
def manifests() -> list[dict[str, Any]]:
    built = subprocess.run([KUSTOMIZE, "build", ROOT / "infra"], stdout=subprocess.PIPE, text=True, check=True)
    return list(yaml.safe_load_all(built.stdout.replace("YOUR_BUCKET", BUCKET)))


def volumes() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all((ROOT / "infra/kubernetes_volumes.yaml").read_text()))


def of_kind(kind: str) -> dict[str, Any]:
    return {each["metadata"]["name"]: each for each in (*volumes(), *manifests()) if each["kind"] == kind}


def pods() -> dict[str, Pod]:
    """Return one pod of each Deployment and Ray group. Ray pods get one CPU, and start through ``start_node``."""
    found = {}
    for name, deployment in of_kind("Deployment").items():
        (container,) = deployment["spec"]["template"]["spec"]["containers"]
        found[name] = Pod(container, [*container.get("command", ()), *container.get("args", ())], _variables(container))
    cluster = of_kind("RayCluster")["gwm-ray"]["spec"]
    token = {"RAY_AUTH_MODE": cluster["authOptions"]["mode"], "RAY_AUTH_TOKEN": SECRETS["gwm-ray"]["auth_token"]}
    for group in (cluster["headGroupSpec"], *cluster["workerGroupSpecs"]):
        (container,) = group["template"]["spec"]["containers"]
        role = f"--address={HEAD}:6379" if "groupName" in group else "--head"
        options = {"num-cpus": 1, "memory": 4 << 30, "object-store-memory": 400 << 20, **group["rayStartParams"]}
        flags = [f"--{name}={value}" for name, value in options.items()]
        command = ["python", "-m", "tasks.compute.start_node", role, "--block", *flags]
        found[group.get("groupName", HEAD)] = Pod(container, command, _variables(container) | token)
    return found


def _variables(container: Mapping[str, Any]) -> dict[str, str]:
    variables = {}
    for source in container.get("envFrom", ()):
        if "secretRef" in source:
            variables |= SECRETS[source["secretRef"]["name"]]
        else:
            variables |= of_kind("ConfigMap")[source["configMapRef"]["name"]]["data"]
    for each in container.get("env", ()):
        secret = each.get("valueFrom", {}).get("secretKeyRef")
        variables[each["name"]] = SECRETS[secret["name"]][secret["key"]] if secret else each["value"]
    return variables
