# Marks a flow run as crashed when its heartbeat stops, because its process was killed or its machine is gone. Otherwise
# it would stay "Running" forever. `python -m pipelines.runtime.deploy` creates this automation.
name: crash-silent-runs
description: Marks a flow run as crashed after it has missed three heartbeats of 180 seconds.
trigger:
  type: event
  posture: Proactive
  match: {prefect.resource.id: "prefect.flow-run.*"}
  for_each: [prefect.resource.id]
  after: [prefect.flow-run.heartbeat]
  expect:
    - prefect.flow-run.heartbeat
    - prefect.flow-run.Completed
    - prefect.flow-run.Failed
    - prefect.flow-run.Crashed
    - prefect.flow-run.Cancelled
    - prefect.flow-run.AwaitingRetry
    - prefect.flow-run.Paused
    - prefect.flow-run.Suspended
  threshold: 1
  within: 540
actions:
  - type: change-flow-run-state
    state: CRASHED
    message: its process sent no heartbeat for nine minutes
