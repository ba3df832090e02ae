# One image for every process of a cluster: Ray head and workers, the Prefect worker, MLflow's server. This guarantees
# the same Ray version and Python minor version everywhere, which Ray requires.
#   docker build -f infra/Dockerfile -t gwm:0.6.0 .
FROM python:3.11.14-slim-bookworm

RUN apt-get update \
    && apt-get install --yes --no-install-recommends git wget \
    && rm -rf /var/lib/apt/lists/* \
    && pip install --no-cache-dir uv==0.13.15

WORKDIR /opt/gwm
ENV UV_SYSTEM_PYTHON=1 UV_COMPILE_BYTECODE=1 UV_NO_CACHE=1

# Install the lock file first, so that this 6 GB layer is rebuilt only when dependencies change.
COPY requirements.lock ./
RUN uv pip install -r requirements.lock

COPY pyproject.toml README.md LICENSE prefect.yaml ./
COPY infra/silent_runs.yaml infra/
COPY gwm gwm
COPY model model
COPY tasks tasks
COPY pipelines pipelines
RUN uv pip install --no-deps --no-build-isolation -e .

RUN useradd --create-home gwm && mkdir /data && chown gwm /data
USER gwm
# Even with usage statistics disabled, a Ray head queries cloud metadata addresses unless this file exists, and sends one
# report to RAY_USAGE_STATS_REPORT_URL unless that is no URL.
RUN echo {} > ~gwm/ray_bootstrap_config.yaml
# LD_LIBRARY_PATH: GKE mounts the GPU driver there, and does not tell the loader.
ENV GWM_HOME=/data/home \
    DO_NOT_TRACK=1 \
    PREFECT_SERVER_ANALYTICS_ENABLED=false \
    PREFECT_UI_STATIC_DIRECTORY=/data/prefect_ui \
    MLFLOW_DISABLE_TELEMETRY=true \
    LD_LIBRARY_PATH=/usr/local/nvidia/lib64 \
    RAY_USAGE_STATS_ENABLED=0 \
    RAY_USAGE_STATS_REPORT_URL=off \
    RAY_DASHBOARD_STARTUP_TIMEOUT_S=600 \
    RAY_worker_niceness=0 \
    RAY_agent_register_timeout_ms=600000 \
    RAY_worker_register_timeout_seconds=600 \
    AWS_REQUEST_CHECKSUM_CALCULATION=when_required
ENTRYPOINT []
CMD ["gwm", "doctor"]
