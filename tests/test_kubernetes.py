"""What ``kubectl apply -k infra`` would create, against the published schemas and against the code."""

from __future__ import annotations

import os
import re
import shlex

import pytest

from tasks.base.release import RELEASE
from tasks.base.settings import Settings
from tests.architecture import ROOT
from tests.kubernetes import HEAD, KUSTOMIZE, NO_KUSTOMIZE, SECRETS, manifests, of_kind, pods, volumes
from tests.test_infra import COMPOSE, complaints, needs_namespaces

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not KUSTOMIZE and os.environ.get("CI") != "true", reason=NO_KUSTOMIZE),
]


def test_every_object_follows_its_schema():
    for each in (*volumes(), *manifests()):
        assert complaints("raycluster.yaml" if each["kind"] == "RayCluster" else "kubernetes.json", each) == []
    assert complaints("kubernetes.json", of_kind("Service")["mlflow"] | {"spec": {"port": 1}})


def test_one_file_sets_the_image_and_the_bucket_of_all_pods():
    assert {pod.container["image"] for pod in pods().values()} == {
        f"YOUR_REGISTRY/gwm:{RELEASE}",
        COMPOSE["services"]["postgres"]["image"],
    }
    assert not any("YOUR_" in file.read_text() for file in (ROOT / "infra/kubernetes").iterdir())
    for name in ("worker", HEAD, "cpu", "gpu"):
        assert pods()[name].variables["GWM_RUNS_URI"] == "s3://gwm/runs"
        assert not any("s3://" in each.get("value", "") for each in pods()[name].container["env"])


def test_the_programs_know_every_variable_and_the_deployments_get_theirs():
    from mlflow import environment_variables
    from prefect.settings.legacy import _get_valid_setting_names
    from prefect.settings.models.root import Settings as PrefectSettings

    of_deployments = set(re.findall(r"\{\{ \$(\w+) }}", (ROOT / "prefect.yaml").read_text()))
    known = {f"GWM_{name.upper()}" for name in Settings.model_fields} | of_deployments
    known |= {*_get_valid_setting_names(PrefectSettings), *vars(environment_variables)}
    given = {
        name for pod in pods().values() for name in pod.variables if not name.startswith(("AWS_", "PG", "POSTGRES_"))
    }
    assert given - known == {"RAY_AUTH_MODE", "RAY_AUTH_TOKEN"}
    assert of_deployments <= set(pods()["worker"].variables)


@pytest.mark.parametrize(("name", "address"), [("prefect", "PREFECT_API_URL"), ("mlflow", "GWM_MLFLOW_TRACKING_URI")])
def test_a_server_runs_as_in_compose_behind_its_service_and_on_a_volume(name, address):
    """``test_infra.py`` runs the commands of Compose."""
    pod = pods()[name]
    service = of_kind("Service")[name]["spec"]
    template = of_kind("Deployment")[name]["spec"]["template"]
    port = service["ports"][0]["port"]
    assert " ".join(pod.command).replace("=", " ").split() == shlex.split(COMPOSE["services"][name]["command"])
    assert f"--port={port}" in pod.command
    assert pods()["worker"].variables[address].startswith(f"http://{name}:{port}")
    assert service["selector"] == template["metadata"]["labels"]
    (volume,) = template["spec"]["volumes"]
    assert volume["persistentVolumeClaim"]["claimName"] in of_kind("PersistentVolumeClaim")
    assert pod.container["volumeMounts"] == [{"name": volume["name"], "mountPath": "/data"}]
    assert "/data/" in pod.variables.get("PREFECT_HOME", " ".join(pod.command))


def test_the_worker_sets_up_what_gwm_up_does():
    from ray.scripts.scripts import start

    script = pods()["worker"].command[-1].replace("\\\n", "")
    assert re.findall(r"-m pipelines\.runtime\.(\w+)", script) == ["deploy", "start_worker"]
    assert start.make_context("start", shlex.split(re.search(r"start_node (.*)", script)[1])).params["num_cpus"] == 0


def test_both_servers_reach_postgresql_which_has_its_data_on_a_volume():
    postgres = pods()["postgres"]
    assert of_kind("Service")["postgres"]["spec"] == {"selector": {"app": "postgres"}, "ports": [{"port": 5432}]}
    assert postgres.variables["PGDATA"].startswith(f"{postgres.container['volumeMounts'][0]['mountPath']}/")
    for name in ("prefect", "mlflow"):
        assert f"--postgres={postgres.variables['POSTGRES_USER']}@postgres" in pods()[name].command
        assert pods()[name].variables["PGPASSWORD"] == postgres.variables["POSTGRES_PASSWORD"]


def test_node_autoscalers_evict_neither_the_worker_nor_the_head_nor_a_server():
    head = of_kind("RayCluster")["gwm-ray"]["spec"]["headGroupSpec"]
    for spec in (head, *(deployment["spec"] for deployment in of_kind("Deployment").values())):
        assert spec["template"]["metadata"]["annotations"] == {
            "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
            "karpenter.sh/do-not-disrupt": "true",
        }


def test_deleting_the_platform_keeps_its_volumes():
    assert not {"Namespace", "PersistentVolumeClaim", "Secret"} & {each["kind"] for each in manifests()}
    claimed = set(re.findall(r"'claimName': '([\w-]+)'", str(manifests())))
    assert claimed == set(of_kind("PersistentVolumeClaim")) == {"postgres", "prefect", "mlflow", "worker"}
    namespaces = {each["metadata"]["namespace"] for each in (*of_kind("PersistentVolumeClaim").values(), *manifests())}
    assert namespaces == set(of_kind("Namespace"))


def test_every_server_and_client_has_the_generated_password():
    password = SECRETS["gwm-password"]["password"]
    assert pods()["prefect"].variables["PREFECT_SERVER_API_AUTH_STRING"] == password
    assert pods()["mlflow"].variables["MLFLOW_TRACKING_PASSWORD"] == password
    assert pods()["postgres"].variables["POSTGRES_PASSWORD"] == password
    for variables in (pods()[name].variables for name in ("worker", HEAD, "cpu", "gpu")):
        assert variables["PREFECT_API_AUTH_STRING"] == variables["MLFLOW_TRACKING_PASSWORD"] == password
        assert variables["MLFLOW_TRACKING_USERNAME"]


def test_nothing_is_exposed():
    assert not re.search("NodePort|LoadBalancer|hostPort|hostNetwork|externalIPs", str(manifests()))
    assert not of_kind("Ingress")
    (policy,) = of_kind("NetworkPolicy").values()
    assert policy["spec"]["ingress"] == [{"from": [{"podSelector": {}}]}]


@needs_namespaces
@pytest.mark.minutes(cpu=30)
@pytest.mark.alone
@pytest.mark.timeout(2400)
@pytest.mark.usefixtures("pretrained_weights")
def test_the_deployments_run_on_nodes_that_share_no_folder(tmp_path):
    from benchmarks.cluster import run

    found = run(tmp_path, is_small=True)
    assert found["videos in the dataset"] == found["videos uploaded"] == found["shards in the bucket"]
    assert found["clips without masks when the training began"] > 0
    assert found["nodes that trained"] == found["decisions"] == 2
