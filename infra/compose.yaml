# The whole platform on one machine with Docker: Prefect server and worker, MLflow, PostgreSQL, a Ray head and Ray workers.
#   (umask 077 && set -C && echo "GWM_PASSWORD=$(openssl rand -hex 32)" > infra/.env)      once; Compose reads this file
#   docker compose -f infra/compose.yaml up --build
# With GPUs add infra/compose.gpu.yaml. All servers demand that password, and their ports are published on loopback only.
# Start commands that use all Ray workers in the container `worker`:
#   docker compose -f infra/compose.yaml exec worker gwm segment /data/footage --out /data/masks
# Footage and datasets are in the volume `data`, which every container mounts at /data. To use S3 instead, set
# AWS_ENDPOINT_URL and the other AWS_* variables.
name: gwm

x-gwm: &gwm
  image: gwm:0.6.0
  pull_policy: never # `prefect` builds it; several builds of one tag would collide
  restart: unless-stopped
  volumes: [data:/data]
  environment: &environment
    GWM_RAY_ADDRESS: ray-head:6379
    GWM_MLFLOW_TRACKING_URI: http://mlflow:5000
    GWM_RUNS_URI: /data/runs
    GWM_DATASET: ${GWM_DATASET:-/data/dataset}
    GWM_FOOTAGE: ${GWM_FOOTAGE:-/data/footage}
    GWM_MASKS: ${GWM_MASKS:-/data/masks}
    GWM_EXPERIMENT: ${GWM_EXPERIMENT:-auto}
    GWM_DEVICE: ${GWM_DEVICE:-cpu} # no container has a GPU, so `auto` chooses a preset for CPUs
    PREFECT_API_URL: http://prefect:4200/api
    PREFECT_API_AUTH_STRING: &password ${GWM_PASSWORD:?generate it in infra/.env, as the top of compose.yaml shows}
    MLFLOW_TRACKING_USERNAME: gwm
    MLFLOW_TRACKING_PASSWORD: *password
    RAY_AUTH_MODE: token
    RAY_AUTH_TOKEN: *password
    # Passed through only if set, because an empty value is not valid.
    GWM_TRAIN_WORKERS: # by default one GPU per 8 samples of the batch
    AWS_ENDPOINT_URL:
    AWS_REGION:
    AWS_DEFAULT_REGION:
    AWS_ACCESS_KEY_ID:
    AWS_SECRET_ACCESS_KEY:
    AWS_SESSION_TOKEN:

services:
  postgres: # not published; the password counts only at the first start
    image: postgres:17
    restart: unless-stopped
    volumes: [postgres:/var/lib/postgresql/data]
    shm_size: 256mb
    environment:
      POSTGRES_USER: gwm
      POSTGRES_PASSWORD: &database_password ${POSTGRES_PASSWORD:-${GWM_PASSWORD}}

  # Both servers wait for PostgreSQL and create their databases. If the SQLite file of an earlier release exists, they keep it.
  prefect:
    <<: *gwm
    build: {context: .., dockerfile: infra/Dockerfile}
    command: >
      python -m pipelines.runtime.start_server prefect --postgres gwm@postgres --sqlite /data/prefect/prefect.db
      --host 0.0.0.0 --port 4200
    environment:
      <<: *environment
      PGPASSWORD: *database_password
      PREFECT_SERVER_API_AUTH_STRING: *password
      PREFECT_HOME: /data/prefect
      # By default leases are kept in memory, so after a restart their locks would never be released.
      PREFECT_SERVER_CONCURRENCY_LEASE_STORAGE: prefect.server.concurrency.lease_storage.filesystem
      PREFECT_SERVER_LOGS_STREAM_OUT_ENABLED: "true" # with the next, lets `--watch` show a run's log
      PREFECT_SERVER_LOGS_STREAM_PUBLISHING_ENABLED: "true"
    ports: ["127.0.0.1:4200:4200"]
    healthcheck:
      test: [CMD, wget, --quiet, --output-document=-, "http://127.0.0.1:4200/api/ready"]
      interval: 5s
      timeout: 5s
      retries: 120

  mlflow:
    <<: *gwm
    command: >
      python -m pipelines.runtime.start_server mlflow --postgres gwm@postgres --sqlite /data/mlflow.db
      --host 0.0.0.0 --port 5000 --workers 1 --allowed-hosts mlflow:5000,127.0.0.1:5000,localhost:5000
      --artifacts-destination /data/mlflow_artifacts
    environment: {<<: *environment, PGPASSWORD: *database_password, MLFLOW_SERVER_ENABLE_JOB_EXECUTION: "false"}
    ports: ["127.0.0.1:5000:5000"]
    healthcheck:
      test: [CMD, wget, --quiet, --output-document=-, "http://127.0.0.1:5000/health"]
      interval: 5s
      timeout: 5s
      retries: 120

  ray-head:
    <<: *gwm
    # start_node is `ray start` with time for a busy machine.
    # The image keeps the head from querying cloud metadata addresses; see the Dockerfile.
    command: >
      python -m tasks.compute.start_node --head --port 6379 --num-cpus 0 --include-dashboard=true --dashboard-host 0.0.0.0
      --disable-usage-stats --block
    shm_size: 2gb
    ports: ["127.0.0.1:8265:8265"]
    healthcheck: # workers can join only after the head's own node is up
      test: [CMD, wget, --quiet, --output-document=-, "http://127.0.0.1:52365/api/local_raylet_healthz"]
      interval: 5s
      timeout: 5s
      retries: 120

  ray-worker: # to add workers: docker compose up --scale ray-worker=4
    <<: *gwm
    command: python -m tasks.compute.start_node --address ray-head:6379 --disable-usage-stats --block
    shm_size: 2gb
    depends_on:
      ray-head: {condition: service_healthy}

  worker: # do not scale this service: a starting worker ends the flow runs that bear its name
    <<: *gwm
    # Joins Ray with no CPUs or GPUs, because a Ray driver must run on a node of its cluster. Deploys the flows at every
    # start, so that the deployments match the image's code and paths; edits made on the server stay.
    command: >
      sh -c "python -m tasks.compute.start_node --address ray-head:6379 --num-cpus 0 --num-gpus 0 --disable-usage-stats
      && python -m pipelines.runtime.deploy
      && exec python -m pipelines.runtime.start_worker gwm-compose --with-ray-node"
    environment:
      <<: *environment
      PREFECT_CLIENT_MAX_RETRIES: "8" # survives an hour's outage of the server
      PREFECT_CLIENT_RETRY_EXTRA_CODES: "500" # or of its database
    shm_size: 2gb
    depends_on:
      prefect: {condition: service_healthy}
      mlflow: {condition: service_healthy}
      ray-worker: {condition: service_started}

volumes:
  data:
  postgres:
