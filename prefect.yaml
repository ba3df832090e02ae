# The flows as deployments on one process work pool. `gwm up` starts the servers and deploys them. To do it by hand:
#   export PREFECT_API_URL=... PREFECT_API_AUTH_STRING=...         your server, and its password
#   export GWM_FOOTAGE=/data/footage GWM_DATASET=/data/dataset     the watched folder, and the dataset it goes into
#   export GWM_MASKS=/data/masks                                   where scheduled runs write masks
#   export GWM_EXPERIMENT=auto                                     the preset for training and retraining
#   python -m pipelines.runtime.deploy                             also the pool, its queues and infra/silent_runs.yaml
#   python -m pipelines.runtime.start_worker NAME &
#   prefect deployment run train-gwm/train-gwm --watch
#
# That keeps what was edited on the server, and flow runs load their code from the folder that it ran in. An entry with other
# keys or placeholders than those below is passed to `prefect deploy`, which resets its edited parameters.
name: gwm
prefect-version: 3.8.8

definitions:
  pool: &pool
    name: local-process
    job_variables: &variables
      env:
        PREFECT_LOGGING_LEVEL: INFO
        PREFECT_LOGGING_HANDLERS_CONSOLE_LEVEL: INFO
        # Our warnings go to the flow run's log too.
        PREFECT_LOGGING_EXTRA_LOGGERS: model,tasks,pipelines
        PREFECT_LOGGING_TO_API_WHEN_MISSING_FLOW: ignore
        # A flow that ends while the server is unreachable retries with exponential backoff, for 68 minutes in all.
        PREFECT_CLIENT_MAX_RETRIES: "11"
        PREFECT_CLIENT_RETRY_EXTRA_CODES: "500" # the server's answer while its database is down
  # The variables are read at deployment; `gwm up` gives the unset ones their defaults.
  footage: &footage
    sources: ["{{ $GWM_FOOTAGE }}"]
    dataset: "{{ $GWM_DATASET }}"
    allow_empty: true
    labels: null # a folder of labelled frames; each run picks up what has changed in it

deployments:
  - name: ingest-footage
    entrypoint: pipelines/ingest.py:ingest_footage
    parameters:
      <<: *footage
      recipe: {keep_recipe: true, excerpts: true} # a new dataset gets excerpts with RAFT flow; others keep their recipe
      keep_everything: false # true stores all frames of long videos
      policy:
        prune: false # true removes videos whose source is gone
        retry: [] # rejection reasons (see gwm rejected) to retry, or all
        max_attempts: 3
        max_rejected: null # percentage; null means 50, for runs with at least ten videos
    schedules:
      - cron: "15 */6 * * *"
        timezone: UTC
        slug: six-hourly
    # The queue's limit allows one run at a time. A concurrency_limit would kill runs after five minutes in which the
    # server is unreachable or the laptop sleeps.
    work_pool: {name: local-process, work_queue_name: ingest, job_variables: *variables}

  - name: verify-dataset
    entrypoint: pipelines/verify.py:verify_stored
    parameters:
      dataset: "{{ $GWM_DATASET }}"
    work_pool: *pool

  - name: export-dataset
    entrypoint: pipelines/export_dataset.py:export_stored
    parameters:
      dataset: "{{ $GWM_DATASET }}"
    work_pool: *pool

  # `--param register_as=null` trains without registering.
  - name: train-gwm
    entrypoint: pipelines/train.py:train_gwm
    parameters:
      dataset: "{{ $GWM_DATASET }}"
      experiment: "{{ $GWM_EXPERIMENT }}"
      register_as: gwm
    work_pool: *pool

  - name: train-amd
    entrypoint: pipelines/train.py:train_gwm
    parameters:
      dataset: "{{ $GWM_DATASET }}"
      method: amd
      register_as: amd
    work_pool: *pool

  # With refinement; each stage resumes after an interruption and is skipped once finished.
  - name: train-imas
    entrypoint: pipelines/train.py:train_gwm
    parameters:
      dataset: "{{ $GWM_DATASET }}"
      method: imas
      overrides: [refinement.enabled=true]
      register_as: imas
    work_pool: *pool

  - name: refine-model
    entrypoint: pipelines/train.py:refine_model
    parameters:
      dataset: "{{ $GWM_DATASET }}"
    work_pool: *pool

  - name: evaluate-model
    entrypoint: pipelines/evaluate.py:evaluate_model
    work_pool: *pool

  - name: ablate-gwm
    entrypoint: pipelines/ablate.py:ablate_gwm
    work_pool: *pool

  - name: compare-methods
    entrypoint: pipelines/compare.py:compare_methods
    work_pool: *pool

  - name: tune-model
    entrypoint: pipelines/tune.py:tune_model
    parameters:
      dataset: "{{ $GWM_DATASET }}"
    work_pool: *pool

  - name: segment-footage
    entrypoint: pipelines/segment.py:segment_footage
    work_pool: *pool

  # Mask files for footage that arrived since the last run; `prefect deployment schedule resume` enables it. With
  # `model: models:/birds@champion` it uses your model, and recomputes all masks when the champion changes.
  - name: segment-new-footage
    entrypoint: pipelines/segment.py:segment_footage
    parameters:
      inputs: ["{{ $GWM_FOOTAGE }}"]
      out: "{{ $GWM_MASKS }}"
      allow_empty: true
    schedules:
      - cron: "45 */6 * * *" # after the ingest has begun
        timezone: UTC
        slug: six-hourly
        active: false
    work_pool: {name: local-process, work_queue_name: segment, job_variables: *variables} # one at a time, as above

  # Fills the dataset's masks table for clips that have no masks. With `model: models:/birds@champion` it uses your
  # model, and recomputes all masks after a promotion.
  - name: segment-dataset
    entrypoint: pipelines/segment_dataset.py:segment_stored
    parameters:
      dataset: "{{ $GWM_DATASET }}"
      model: null
      redo: true # false keeps the masks of an earlier champion or release, so that a dataset mixes versions
      allow_empty: true
    triggers:
      - type: event
        enabled: true
        match: {prefect.resource.id: "dataset.*"}
        expect: [dataset.grown] # emitted by an ingest
        posture: Reactive
        threshold: 1
        within: 0
        parameters: {}
      - type: event
        enabled: true
        match: {prefect.resource.id: "model.*"}
        expect: [model.promoted]
        posture: Reactive
        threshold: 1
        within: 0
        parameters: {}
    schedules:
      - cron: "45 5 * * *" # fallback for lost events
        timezone: UTC
        slug: nightly
    work_pool: {name: local-process, work_queue_name: segment, job_variables: *variables} # one at a time, as above

  - name: retrain-on-new-footage
    entrypoint: pipelines/retrain.py:retrain_on_new_footage
    parameters:
      <<: *footage
      experiment: "{{ $GWM_EXPERIMENT }}"
    triggers:
      # prefect event emit footage.arrived --resource-id footage.site-7 --payload '{"sources": ["s3://bucket/new/"]}'
      - type: event
        enabled: true
        match: {prefect.resource.id: "footage.*"}
        expect: [footage.arrived]
        posture: Reactive
        threshold: 1
        within: 0
        parameters:
          # A template yields a string, so the list is passed as JSON.
          sources:
            __prefect_kind: json
            value:
              __prefect_kind: jinja
              template: "{{ event.payload.sources | tojson }}"
      # An ingest detected drift: retrain however little footage is new.
      - type: event
        enabled: true
        match: {prefect.resource.id: "footage.*"}
        expect: [footage.drifted]
        posture: Reactive
        threshold: 1
        within: 0
        parameters: {min_new_percent: 0}
    schedules:
      - cron: "30 2 * * *" # fallback for lost events
        timezone: UTC
        slug: nightly
    work_pool: {name: local-process, work_queue_name: retrain, job_variables: *variables} # one at a time, as above
