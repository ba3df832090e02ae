"""The files in infra/: against their published schemas, and every command in them run as it is written.

No container engine is needed: see ``containers.py``.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema.validators import validator_for
from referencing import Registry
from referencing.jsonschema import DRAFT202012

from tasks.base.release import RELEASE
from tasks.base.settings import Settings
from tasks.synthetic.footage import render_footage
from tests import postgres
from tests.architecture import ROOT
from tests.containers import Containers, Started, can_isolate

INFRA = ROOT / "infra"
SCHEMAS = ROOT / "tests" / "resources" / "schemas"
COMPOSE, COMPOSE_GPU, KUBERAY, SSH = (
    yaml.safe_load((INFRA / name).read_text())
    for name in ("compose.yaml", "compose.gpu.yaml", "kuberay.yaml", "ray_cluster.yaml")
)
TOKEN = "a-token-of-the-tests"
HEAD_SERVICE = f"{KUBERAY['metadata']['name']}-head-svc"
IMAGE = f"gwm:{RELEASE}"
HERE = {
    # Stands for the Python of the image, and for what `make setup` does on a machine.
    "PATH": f"{ROOT}/.venv/bin:{os.environ['PATH']}",
    "VIRTUAL_ENV": f"{ROOT}/.venv",
    "AWS_EC2_METADATA_DISABLED": "true",
}


needs_namespaces = pytest.mark.skipif(not can_isolate(), reason="needs root on Linux, and iproute2")


def complaints(name: str, document: object) -> list[str]:
    """What a schema of the folder has against a document."""
    schemas = {
        file.name: (json.loads if file.suffix == ".json" else yaml.safe_load)(file.read_text())
        for file in SCHEMAS.iterdir()
    }
    registry = Registry().with_resources((key, DRAFT202012.create_resource(it)) for key, it in schemas.items())
    found = validator_for(schemas[name])(schemas[name], registry=registry).iter_errors(document)
    return [f"{error.json_path}: {error.message}" for error in found]


def test_files_follow_their_published_schemas() -> None:
    from ray.autoscaler._private.util import prepare_config, validate_config

    assert complaints("compose.json", COMPOSE) == []
    assert complaints("compose.json", COMPOSE_GPU) == []
    assert complaints("raycluster.yaml", KUBERAY) == []
    validate_config(prepare_config(SSH))  # as `ray up` does
    assert len(complaints("compose.json", {"services": {"a": {"comand": "b"}}})) == 1
    broken = yaml.safe_load((INFRA / "kuberay.yaml").read_text().replace("envFrom", "envfrom"))
    assert len(complaints("raycluster.yaml", broken)) == 3


def test_versions_are_those_of_the_lock_and_the_project() -> None:
    lock = (ROOT / "requirements.lock").read_text()
    python = re.findall(r"--python-version (\S+)", (ROOT / "Makefile").read_text())
    dockerfile = (INFRA / "Dockerfile").read_text()
    assert re.findall(r"^FROM python:(3\.\d+)\.\d+-slim-\w+$", dockerfile, re.MULTILINE) == python
    assert f"-t {IMAGE} " in dockerfile
    assert f"ray=={KUBERAY['spec']['rayVersion']}\n" in lock
    groups = [KUBERAY["spec"]["headGroupSpec"], *KUBERAY["spec"]["workerGroupSpecs"]]
    containers = [container for group in groups for container in group["template"]["spec"]["containers"]]
    assert {container["image"] for container in [*containers, *COMPOSE["services"].values()]} == {IMAGE, "postgres:17"}
    assert " postgresql=17\n" in (ROOT / "Makefile").read_text()


def test_compose_chooses_the_device_and_the_workers_by_the_gpus_that_it_reserves() -> None:
    plain = COMPOSE["services"]
    with_gpus = COMPOSE_GPU["services"]
    assert not any("deploy" in it for it in plain.values())
    (gpus,) = with_gpus["ray-worker"]["deploy"]["resources"]["reservations"]["devices"]
    assert gpus["capabilities"] == ["gpu"]
    for added, device in (({}, "cpu"), (with_gpus["worker"]["environment"], "auto")):
        variables = filled(plain["worker"]["environment"] | added, {})
        assert variables["GWM_EXPERIMENT"] == "auto"  # lets retraining choose `realtime`
        assert variables["GWM_DEVICE"] == device
    assert plain["worker"]["environment"]["GWM_TRAIN_WORKERS"] is None  # passed through


def test_compose_builds_its_image_once_and_passes_on_temporary_credentials() -> None:
    own = [it for it in COMPOSE["services"].values() if it["image"] == IMAGE]
    assert sum("build" in it for it in own) == 1
    assert all(it["pull_policy"] == "never" and "AWS_SESSION_TOKEN" in it["environment"] for it in own)


def test_every_server_and_client_of_compose_has_the_generated_password() -> None:
    for name, service in COMPOSE["services"].items():
        variables = filled(service["environment"], {})
        secret = {value for key, value in variables.items() if re.search("PASSWORD|AUTH_STRING|AUTH_TOKEN", key)}
        assert secret == {TOKEN}, name
    assert "PREFECT_SERVER_API_AUTH_STRING" in COMPOSE["services"]["prefect"]["environment"]
    assert COMPOSE["x-gwm"]["environment"]["RAY_AUTH_TOKEN"].startswith("${GWM_PASSWORD:?")  # it has no default


def test_the_registry_of_kuberay_alone_is_on_a_volume_that_outlasts_the_cluster() -> None:
    claim = yaml.safe_load((INFRA / "kuberay_volume.yaml").read_text())
    assert complaints("kubernetes.json", claim) == []
    head = KUBERAY["spec"]["headGroupSpec"]["template"]["spec"]
    (volume,) = head["volumes"]
    (mount,) = head["containers"][0]["volumeMounts"]
    assert (volume["name"], volume["persistentVolumeClaim"]["claimName"]) == (mount["name"], claim["metadata"]["name"])
    assert Path(image_variables()["GWM_HOME"]).is_relative_to(mount["mountPath"])


def test_pods_have_what_a_training_on_a_gpu_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in KUBERAY["spec"]["headGroupSpec"]["template"]["spec"]["containers"][0]["env"]:
        monkeypatch.setenv(variable["name"], variable["value"])
    assert Settings().runs_root.startswith("s3://")
    assert "GWM_MLFLOW_TRACKING_URI" in os.environ
    gpus, cpus = KUBERAY["spec"]["workerGroupSpecs"]
    assert gpus["minReplicas"] == 0 < cpus["minReplicas"]
    assert image_variables()["LD_LIBRARY_PATH"] == "/usr/local/nvidia/lib64"  # where GKE mounts the driver


def instructions() -> list[tuple[str, str]]:
    """The Dockerfile's instructions, each with its arguments."""
    text = re.sub(r"^#.*\n|\\\n", "", (INFRA / "Dockerfile").read_text(), flags=re.MULTILINE)
    return [line.partition(" ")[::2] for line in filter(None, text.splitlines())]


def image_variables() -> dict[str, str]:
    return dict(part.split("=", 1) for name, rest in instructions() if name == "ENV" for part in shlex.split(rest))


def build_image(containers: Containers) -> None:
    """Do what the Dockerfile says, but for the system's packages: this machine and its environment are its base."""
    host = containers.hosts[0]
    folder = "/"
    for instruction, rest in instructions():
        if instruction == "ENV":
            containers.environment |= dict(part.split("=", 1) for part in shlex.split(rest))
            containers.environment["UV_SYSTEM_PYTHON"] = "0"
        elif instruction == "WORKDIR":
            folder = rest
            containers.run(host, ["mkdir", "--parents", folder])
        elif instruction == "COPY":
            *sources, target = rest.split()
            if target.endswith("/"):
                containers.run(host, ["mkdir", "--parents", target], folder=folder)
            command = ["cp", "--recursive", *(f"{ROOT}/{source}" for source in sources), target]
            containers.run(host, command, folder=folder)
        elif instruction == "RUN" and "apt-get" not in rest:
            containers.run(host, ["sh", "-c", rest], folder=folder)
    hidden = [str(parent) for place in (ROOT, Path(sys.base_prefix)) for parent in place.parents]
    containers.run(host, ["chmod", "a+x", *hidden])  # the image's user is not root


def filled(environment: Mapping[str, str | None], given: Mapping[str, str]) -> dict[str, str]:
    """Put in variables, and their defaults where they are not given, as Compose does."""
    password = re.compile(r"\$\{GWM_PASSWORD(:\?[^}]*)?\}")
    pattern = re.compile(r"\$\{(\w+):-([^}]*)\}")
    return {
        name: pattern.sub(lambda found: given.get(found[1], found[2]), password.sub(TOKEN, value))
        for name, value in environment.items()
        if value is not None
    }


AS_GWM: dict[str, Any] = {"user": "gwm", "folder": "/opt/gwm"}


def start_services(
    containers: Containers, services: Mapping[str, Any], given: Mapping[str, str] | None = None
) -> dict[str, Started]:
    """Start services of Compose as it does: each when those that it depends on are healthy.

    given: variables of whoever starts them.
    """
    started: dict[str, Started] = {}
    for name, it in services.items():
        for other, needed in it.get("depends_on", {}).items():
            if needed["condition"] == "service_healthy":
                wait_until_healthy(containers, other, started[other])
        command = postgres.entrypoint("/data/postgres") if name == "postgres" else shlex.split(it["command"])
        environment = filled(it["environment"], given or {})
        started[name] = containers.start(name, command, restarts="restart" in it, **AS_GWM, **environment)
    return started


def wait_until_healthy(containers: Containers, name: str, started: Started) -> None:
    containers.wait_until(name, COMPOSE["services"][name]["healthcheck"]["test"][1:], started)


DATABASE_URL = """
from pathlib import Path
from pipelines.runtime.start_server import _database_url
print(_database_url("mlflow", "gwm@postgres", Path("/data/earlier.db")))
"""


@needs_namespaces
@pytest.mark.minutes(cpu=1)
@pytest.mark.timeout(900)
def test_the_image_and_the_servers_of_compose_work(tmp_path: Path) -> None:
    """Those that wait for no other; the others need several Ray nodes at a time."""
    services = {name: it for name, it in COMPOSE["services"].items() if "depends_on" not in it}
    assert {"postgres", "prefect", "mlflow", "ray-head"} == set(services)
    with Containers(tmp_path / "containers", services, HERE) as containers:
        build_image(containers)
        which = containers.run("prefect", ["python", "-c", "import gwm, pipelines; print(gwm.__file__)"], **AS_GWM)
        assert which == "/opt/gwm/gwm/__init__.py\n"
        for name, started in start_services(containers, services).items():
            if "healthcheck" in services[name]:
                wait_until_healthy(containers, name, started)
        assert containers.run("prefect", ["find", "/data", "-name", "*.db"]) == ""

        for address in ("prefect:4200/api/admin/settings", "mlflow:5000/version", "ray-head:8265/api/jobs/"):
            with pytest.raises(AssertionError, match="401 Unauthorized"):
                containers.run("postgres", ["wget", "--output-document=-", f"http://{address}"])

        def url(password: str = TOKEN) -> str:
            return containers.run("mlflow", ["python", "-c", DATABASE_URL], **AS_GWM, PGPASSWORD=password).split()[-1]

        containers.run("mlflow", ["touch", "/data/earlier.db"])
        assert url() == "postgresql+psycopg2://gwm@postgres/mlflow"
        drop = f"{postgres.PROGRAMS}/dropdb --force --host=postgres --username=gwm mlflow"
        containers.run("postgres", drop.split(), PGPASSWORD=TOKEN)
        assert url() == "sqlite:////data/earlier.db"
        with pytest.raises(AssertionError, match="password authentication failed"):
            url("another")

        legacy = ["--host=postgres", "--username=gwm", "--command=ALTER ROLE gwm PASSWORD 'gwm'", "postgres"]
        containers.run("postgres", [f"{postgres.PROGRAMS}/psql", *legacy], PGPASSWORD=TOKEN)
        assert url() == "sqlite:////data/earlier.db"
        with pytest.raises(AssertionError, match="password authentication failed"):
            url("gwm")


S3 = {"AWS_ENDPOINT_URL": "http://s3:9000", "AWS_REGION": "us-east-1", "AWS_ACCESS_KEY_ID": "gwm:gwm"}
MAKE_BUCKET = "import boto3; boto3.client('s3').create_bucket(Bucket='gwm')"


@needs_namespaces
@pytest.mark.minutes(cpu=31)
@pytest.mark.alone
@pytest.mark.timeout(1800)
def test_flows_run_on_the_servers_of_compose_and_s3(tmp_path: Path) -> None:
    """Footage arrives, and somebody asks for a training. Prefect, its worker, Ray, MLflow and S3 are on hosts apart."""
    render_footage(tmp_path / "rendered", num_clips=4, num_frames=6, size=(64, 112))
    services = COMPOSE["services"]
    given = {"GWM_EXPERIMENT": "debug", "GWM_DATASET": "s3://gwm/dataset"}
    here = {**HERE, **S3, "AWS_SECRET_ACCESS_KEY": "secret", "GWM_FEATURES": "none"}  # nothing can be downloaded there
    with Containers(tmp_path / "containers", [*services, "s3"], here) as containers:
        build_image(containers)
        containers.run("worker", ["cp", "--recursive", f"{tmp_path}/rendered/footage", "/data/footage"])
        store = [sys.executable, "-W", "ignore", f"{INFRA}/object_store.py", "--folder=/store", "--host=0.0.0.0"]
        containers.wait_until("worker", [sys.executable, "-c", MAKE_BUCKET], containers.start("s3", store))
        started = start_services(containers, services, given)
        worker: dict[str, Any] = {**AS_GWM, **filled(services["worker"]["environment"], given), "COLUMNS": "200"}
        # A pool is ready once a worker polls it, which this one does after all flows are deployed.
        is_ready = ["sh", "-c", "prefect work-pool inspect local-process | grep =WorkPoolStatus.READY"]
        containers.wait_until("worker", is_ready, started["worker"], **worker)
        status = containers.run("ray-worker", ["ray", "status", "--address=ray-head:6379"], **worker)
        assert status.count(" node_") == 3, status  # the head and both workers

        emitted = ["--resource-id=footage.site-7", '--payload={"sources": ["/data/footage"]}']
        containers.run("worker", ["prefect", "event", "emit", "footage.arrived", *emitted], **worker)
        has_ended = "prefect flow-run ls --flow-name retrain-on-new-footage | grep -E 'COMPLETED|FAILED|CRASHED'"
        containers.wait_until("worker", ["sh", "-c", has_ended], started["worker"], **worker)
        found = containers.run("worker", ["prefect", "flow-run", "ls"], **worker)
        assert "FAILED" not in found and "CRASHED" not in found, started["worker"].log.read_text()  # noqa: PT018
        (decision,) = containers.run("worker", ["gwm", "decisions", "gwm"], **worker).splitlines()[1:]
        assert "\tgate\t" in decision

        parameters = ['--param=dataset="s3://gwm/dataset"', '--param=register_as="asked"']
        asked = ["prefect", "deployment", "run", "train-gwm/train-gwm", "--watch", *parameters]
        containers.run("worker", asked, **worker)
        (decision,) = containers.run("worker", ["gwm", "decisions", "asked"], **worker).splitlines()[1:]
        assert "its masks are empty or full" in decision or "the default pipeline" in decision

        endless = ['--param=overrides=["optimisation.num_steps=1000000"]', '--param=dataset="s3://gwm/dataset"']
        containers.run("worker", ["prefect", "deployment", "run", "train-gwm/train-gwm", *endless], **worker)
        trains = ["pgrep", "--full", "^ray::RayTrainWorker"]
        containers.wait_until("worker", trains, started["worker"])
        listed = "prefect flow-run ls --flow-name train-gwm --state-type RUNNING --output json"
        (running,) = json.loads(containers.run("worker", ["sh", "-c", listed], **worker))
        containers.run("worker", ["prefect", "flow-run", "cancel", running["id"]], **worker)
        containers.wait_until("worker", ["sh", "-c", f"! {shlex.join(trains)}"], started["worker"])

        guide = (ROOT / "docs" / "clusters.md").read_text()
        (job,) = re.findall(r"^(ray job submit .*?)\n```", guide, re.DOTALL | re.MULTILINE)
        job = job.replace("127.0.0.1", "ray-head").replace("s3://bucket/raw", "/data/footage")
        assert "skipped 4" in containers.run("worker", ["sh", "-c", job.replace("s3://bucket", "s3://gwm")], **worker)


def start_command(group: Mapping[str, Any]) -> list[str]:
    """What KubeRay makes of a group, by generateRayStartCommand in its ray-operator/controllers/ray/common/pod.go."""
    limits = group["template"]["spec"]["containers"][0]["resources"]["limits"]
    options = {
        "block": "true",
        "dashboard-agent-listen-port": "52365",
        "memory": str(int(limits["memory"].removesuffix("Gi")) << 30),
        "metrics-export-port": "8080",
        "num-cpus": limits["cpu"],
        **({"num-gpus": str(limits["nvidia.com/gpu"])} if "nvidia.com/gpu" in limits else {}),
        **({"address": f"{HEAD_SERVICE}:6379"} if "groupName" in group else {"head": "true"}),
        **group["rayStartParams"],
    }
    flags = [f"--{name}" if value == "true" else f"--{name}={value}" for name, value in options.items()]
    return ["/bin/bash", "-lc", "--", f"ulimit -n 65536; ray start {' '.join(flags)}"]


@needs_namespaces
@pytest.mark.minutes(cpu=2)
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_kuberay_containers_make_a_cluster(tmp_path: Path) -> None:
    groups = {HEAD_SERVICE: KUBERAY["spec"]["headGroupSpec"], "gpu": KUBERAY["spec"]["workerGroupSpecs"][0]}
    probe = "wget -T 4 -q -O- http://localhost:52365/api/local_raylet_healthz | grep success"  # the operator's own
    with Containers(tmp_path / "containers", groups, {**HERE, "RAY_AUTH_MODE": "token"}) as containers:
        build_image(containers)
        # The operator runs a login shell, which sets PATH anew.
        containers.run("gpu", ["sh", "-c", f"echo 'export PATH={HERE['PATH']}' >> /etc/profile"])
        for host, group in groups.items():
            variables = {it["name"]: it["value"] for it in group["template"]["spec"]["containers"][0]["env"]}
            variables |= {**AS_GWM, "RAY_AUTH_TOKEN": TOKEN}
            started = containers.start(host, start_command(group), restarts=True, **variables)
            containers.wait_until(host, ["sh", "-c", probe], started)
        status = ["ray", "status", f"--address={HEAD_SERVICE}:6379"]
        for resource in ("/8.0 CPU", "/1.0 GPU"):  # Ray tells of new nodes after some seconds
            told = ["sh", "-c", f"{shlex.join(status)} | grep -F {shlex.quote(resource)}"]
            containers.wait_until("gpu", told, started, RAY_AUTH_TOKEN=TOKEN)
        assert containers.start("gpu", status, RAY_AUTH_TOKEN="another").process.wait() != 0
