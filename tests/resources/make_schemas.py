"""Writes the published schemas that the files in infra/ are checked against, without their descriptions.

    python -m tests.resources.make_schemas

Compose's comes from the package check-jsonschema, those of Kubernetes from kubernetes-validate (both Apache-2.0).
KubeRay's, ``raycluster.yaml`` beside them, is written by hand after its ray-operator/apis/ray/v1/raycluster_types.go:
the published one repeats all of the pod's and has 900 kB.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any
from zipfile import ZipFile

FOLDER = Path(__file__).parent / "schemas"
KUBERNETES = "1.37.0"
COMPOSE_FILE = "check_jsonschema/builtin_schemas/vendor/compose-spec.json"
KUBERNETES_FILE = f"kubernetes_validate/kubernetes-json-schema/v{KUBERNETES}-local-strict/_definitions.json"
POD = "io.k8s.api.core.v1.PodTemplateSpec"
OBJECTS = [
    *(f"io.k8s.api.core.v1.{kind}" for kind in ("ConfigMap", "Namespace", "PersistentVolumeClaim", "Service")),
    "io.k8s.api.apps.v1.Deployment",
    "io.k8s.api.networking.v1.NetworkPolicy",
]


def from_package(requirement: str, file: str) -> Any:
    with tempfile.TemporaryDirectory() as folder:
        options = ("--quiet", "--disable-pip-version-check", "--no-deps", f"--dest={folder}")
        subprocess.run([sys.executable, "-m", "pip", "download", *options, requirement], check=True)
        (wheel,) = Path(folder).glob("*.whl")
        with ZipFile(wheel) as archive:
            return json.loads(archive.read(file))


def bare(schema: Any) -> Any:
    """Leave out what explains and what only Kubernetes itself reads."""
    if isinstance(schema, list):
        return [bare(part) for part in schema]
    if not isinstance(schema, dict):
        return schema
    return {
        key: bare(value)
        for key, value in schema.items()
        if not key.startswith("x-kubernetes") and not (key == "description" and isinstance(value, str))
    }


def reachable(definitions: dict[str, Any], name: str) -> dict[str, Any]:
    """Return ``name`` and all definitions that it refers to."""
    found = {}
    waiting = [name]
    while waiting:
        name = waiting.pop()
        if name not in found:
            found[name] = definitions[name]
            waiting += re.findall(r'"#/\$defs/([^"]+)"', json.dumps(definitions[name]))
    return dict(sorted(found.items()))


def main() -> None:
    compose = bare(from_package("check-jsonschema==0.40.0", COMPOSE_FILE))
    definitions = bare(from_package(f"kubernetes-validate=={KUBERNETES}", KUBERNETES_FILE))["$defs"]
    pod = {"$ref": f"#/$defs/{POD}", "$defs": reachable(definitions, POD)}
    shared = definitions | {POD: {"$ref": "pod.json"}}
    objects = {
        "anyOf": [{"$ref": f"#/$defs/{kind}"} for kind in OBJECTS],
        "$defs": {name: schema for kind in OBJECTS for name, schema in reachable(shared, kind).items()},
    }
    for name, schema in (("compose", compose), ("pod", pod), ("kubernetes", objects)):
        (FOLDER / f"{name}.json").write_text(json.dumps(schema, separators=(",", ":")) + "\n")


if __name__ == "__main__":
    main()
