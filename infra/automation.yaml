# Sends a notification when retraining promotes a new model or keeps the champion (docs/retraining.md).
#   1. Make a notification block in Prefect, in the UI under Blocks, or in Python:
#        from prefect.blocks.notifications import SlackWebhook
#        print(SlackWebhook(url="https://hooks.slack.com/services/...").save("team"))
#   2. Put the id that it prints below, and create the automation:
#        prefect automation create --from-file infra/automation.yaml
name: tell-about-models
description: A message for every decision of retrain-on-new-footage.
trigger:
  type: event
  posture: Reactive
  match: {prefect.resource.id: "model.*"}
  expect: [model.promoted, model.kept]
  threshold: 1
  within: 0
actions:
  - type: send-notification
    block_document_id: 00000000-0000-0000-0000-000000000000
    subject: "{{ event.event }}"
    body: "{{ event.payload.challenger }} against {{ event.payload.champion }}: {{ event.payload.reason }}"
