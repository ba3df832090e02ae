"""The Ray heads of infra/ that run a dashboard query no cloud metadata address and report nothing."""

from __future__ import annotations

import asyncio
import json
import shlex
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.test_infra import SSH, image_variables, instructions


@pytest.mark.slow
@pytest.mark.parametrize("head", ["image", "ssh"])
def test_heads_with_a_dashboard_send_no_request(head: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ray's own usage statistics module, with the home folder and the variables of a head, and without a network."""
    from ray._common.usage import usage_lib
    from ray.autoscaler._private.util import prepare_config
    from ray.dashboard.modules.usage_stats.usage_stats_head import UsageStatsHead

    if head == "image":  # of Compose and KubeRay
        variables = image_variables()
        (step,) = [rest for name, rest in instructions() if name == "RUN" and "~gwm/" in rest]
        subprocess.run(["sh", "-c", step.replace("~gwm", str(tmp_path))], check=True)
    else:
        words = shlex.split(SSH["head_start_ray_commands"][-1])
        variables = dict(word.split("=", 1) for word in words if word.startswith("RAY_"))
        variables["RAY_USAGE_STATS_ENABLED"] = "0" if "--disable-usage-stats" in words else "1"
        (tmp_path / "ray_bootstrap_config.yaml").write_text(json.dumps(prepare_config(SSH)))  # as `ray up` does
    for name, value in {**variables, "HOME": str(tmp_path)}.items():
        if name == "HOME" or name.startswith("RAY_USAGE"):
            monkeypatch.setenv(name, value)
    sent: list[object] = []
    monkeypatch.setattr("requests.Session.send", lambda _, request, **__: sent.append(request.url))
    monkeypatch.setattr(usage_lib, "get_cloud_from_metadata_requests", lambda: sent.append("metadata"))
    monkeypatch.setattr(usage_lib, "is_ray_init_cluster", lambda _: False)
    monkeypatch.setattr(UsageStatsHead, "gcs_client", None)
    module = UsageStatsHead(Mock(http_host="127.0.0.1", http_port=0))
    assert not module.usage_stats_enabled
    asyncio.run(module.run())
    assert sent == []
