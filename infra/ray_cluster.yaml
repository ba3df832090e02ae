# A Ray cluster on your own machines, reached by ssh. Start and stop it from any of them:
#   ray up infra/ray_cluster.yaml     ray down infra/ray_cluster.yaml
# Fill in the addresses. Each machine needs the project at ~/gwm with `make setup` done, and the same Ray token in
# ~/.ray/auth_token (openssl rand -hex 32). Commands then run on any of them with RAY_AUTH_MODE=token and
# GWM_RAY_ADDRESS=HEAD_ADDRESS:6379. For training, set GWM_RUNS_URI to S3 or to a folder that all machines share.
cluster_name: gwm

provider:
  type: local
  head_ip: HEAD_ADDRESS
  worker_ips: [WORKER_ADDRESS]

auth:
  ssh_user: gwm

min_workers: 1
max_workers: 1

setup_commands: [chmod 600 ~/.ray/auth_token]

# The head queries no cloud metadata address, because `ray up` gives it ~/ray_bootstrap_config.yaml. Even with usage
# statistics disabled, it would send one report if RAY_USAGE_STATS_REPORT_URL were a URL.
head_start_ray_commands:
  - ~/gwm/.venv/bin/ray stop
  - >-
    RAY_AUTH_MODE=token RAY_worker_niceness=0 AWS_REQUEST_CHECKSUM_CALCULATION=when_required RAY_USAGE_STATS_REPORT_URL=off
    ~/gwm/.venv/bin/ray start --head --port=6379 --dashboard-host=127.0.0.1 --disable-usage-stats
    --autoscaling-config=~/ray_bootstrap_config.yaml

worker_start_ray_commands:
  - ~/gwm/.venv/bin/ray stop
  - >-
    RAY_AUTH_MODE=token RAY_worker_niceness=0 AWS_REQUEST_CHECKSUM_CALCULATION=when_required
    ~/gwm/.venv/bin/ray start --address=$RAY_HEAD_IP:6379 --disable-usage-stats
