from __future__ import annotations

import re
import urllib.error
import urllib.request
from typing import Any
from unittest.mock import patch

import ray

from tasks.ingest import outcome as ingest_metrics
from tasks.ingest.outcome import Status, VideoOutcome
from tests.tasks.compute.test_pool import wait_until

DATASET = "s3://bucket/scraped"


def _outcome(status: Status, **written: Any) -> VideoOutcome:
    return VideoOutcome(source="a.mp4", clip="a", status=status, reason="corrupt", explanation="", **written)


def _told() -> dict[tuple[str, ...], float]:
    """Return each value on Ray's page for Prometheus by its name, status, reason and bound."""
    node = ray.nodes()[0]
    address = f"http://{node['NodeManagerAddress']}:{node['MetricsExportPort']}/metrics"
    try:
        with urllib.request.urlopen(address, timeout=30) as answer:
            lines = answer.read().decode().splitlines()
    except urllib.error.URLError:  # the page begins a while after Ray does
        return {}
    told = {}
    for line in lines:
        if f'dataset="{DATASET}"' in line:
            name, labels, value = re.fullmatch(r"(\w+)\{(.*)\} (\S+)", line).groups()  # type: ignore[union-attr]
            status = re.search(r'status="(\w+)"', labels)
            reason = re.search(r'reason="(\w+)"', labels)
            bound = re.search(r'le="([^"]+)"', labels)
            told[(name, *(found[1] for found in (status, reason, bound) if found))] = float(value)
    return told


def test_prometheus_can_scrape_the_metrics_of_an_ingest(ray_cluster: None) -> None:
    ingest_metrics.count_video(DATASET, _outcome("ingested", num_frames=5, num_bytes=100, seconds=0.5), 2)
    ingest_metrics.count_video(DATASET, _outcome("ingested", num_frames=7, num_bytes=200, seconds=5.0), 1)
    ingest_metrics.count_video(DATASET, _outcome("rejected", seconds=0.1), 0)
    expected = {
        ("ray_gwm_ingest_videos_total", "ingested"): 2,
        ("ray_gwm_ingest_videos_total", "rejected", "corrupt"): 1,
        ("ray_gwm_ingest_frames_total",): 12,
        ("ray_gwm_ingest_bytes_total",): 300,
        ("ray_gwm_ingest_videos_left",): 0,
        ("ray_gwm_ingest_video_seconds_bucket", "1.0"): 2,
    }
    wait_until(lambda: expected.items() <= _told().items())  # Ray reports every ten seconds, one metric after the other
    documented = set(re.findall(r"ray_gwm_\w+", ingest_metrics.__doc__ or ""))
    names = {name.removesuffix("_bucket").removesuffix("_sum").removesuffix("_count") for name, *_ in _told()}
    assert documented == names


def test_without_ray_there_are_no_metrics() -> None:
    with patch("ray.is_initialized", return_value=False), patch("tasks.ingest.outcome._metrics") as made:
        ingest_metrics.count_video(DATASET, _outcome("ingested"), 0)
    made.assert_not_called()
