"""Parameters that Prefect refuses before a flow run exists, as ``prefect deployment run`` and the form ask it to."""

from __future__ import annotations

from typing import Any, get_args

import pytest
from prefect import Flow
from prefect.client.orchestration import get_client
from prefect.exceptions import PrefectHTTPStatusError
from prefect.states import Completed

from model.dense_crf.crf import CRF_PRESETS
from pipelines.evaluate import evaluate_model
from pipelines.ingest import ingest_footage
from pipelines.retrain import retrain_on_new_footage
from pipelines.runtime.parameters import CrfName
from pipelines.segment import segment_footage
from pipelines.train import train_gwm
from tasks.base.options import EstimatorName
from tasks.weights.optical_flow import ESTIMATORS


@pytest.mark.usefixtures("prefect_server")
@pytest.mark.parametrize(
    ("flow", "right", "wrong"),
    [
        (train_gwm, {"dataset": "d"}, {"experiment": "dbug"}),
        (train_gwm, {"dataset": "d", "version": None}, {"version": -1}),
        (evaluate_model, {"model": None, "benchmark": "davis16", "root": "r"}, {"benchmark": "davis18"}),
        (retrain_on_new_footage, {"sources": ["a"], "dataset": "d", "benchmark": None}, {"benchmark": "davis17"}),
        (segment_footage, {"inputs": ["a.mp4"], "formats": ["coco"]}, {"formats": ["gif"]}),
        (ingest_footage, {"sources": ["a"], "dataset": "d"}, {"recipe": {"estimator": "raft"}}),
        (ingest_footage, {"sources": ["a"], "dataset": "d"}, {"policy": {"max_attempts": 0}}),
    ],
)
def test_wrong_parameters_start_nothing(flow: Flow[Any, Any], right: dict[str, Any], wrong: dict[str, Any]) -> None:
    deployment = flow.to_deployment("checked").apply()
    with get_client(sync_client=True) as client:
        run = client.create_flow_run_from_deployment(deployment, parameters=right)
        client.set_flow_run_state(run.id, Completed(), force=True)  # other tests look at what is due
        with pytest.raises(PrefectHTTPStatusError, match="409") as refused:
            client.create_flow_run_from_deployment(deployment, parameters={**right, **wrong})
    assert next(iter(wrong)) in refused.value.response.text


def test_names_on_the_form_are_those_that_exist() -> None:
    assert set(get_args(EstimatorName)) == {*ESTIMATORS, "none"}
    assert get_args(CrfName)[1].json_schema["enum"] == list(CRF_PRESETS)
