#!/bin/bash
# Runs gwm on a Ray cluster made of the nodes of a Slurm job. Takes the options of `gwm train`, or any other command:
#   sbatch --nodes=4 infra/slurm.sh --experiment gwm_unet --dataset /shared/dataset
#   sbatch --nodes=4 infra/slurm.sh segment /shared/videos --out /shared/masks
#   sbatch --nodes=4 infra/slurm.sh ingest /shared/videos --dataset /shared/dataset
# Submit it from a checkout after `make setup`. All nodes must see the checkout, the footage, the dataset and GWM_HOME (by
# default .gwm in the checkout), where checkpoints are written. Ray gets the CPUs and memory allocated to the job.
# Training uses one worker per GPU, as in `sbatch --nodes=2 --gpus-per-node=4`; without GPUs, one per node.
# Two minutes before its time limit the job writes a checkpoint and requeues itself; it then resumes from there, or with the
# remaining videos. It does the same on preemption if the cluster has PreemptParameters=send_user_signal, and otherwise
# resumes from the last regular checkpoint. For concurrent jobs, set GWM_MLFLOW_TRACKING_URI to an MLflow server: without
# one they share an SQLite file in GWM_HOME, which needs a file system with reliable locks.
#SBATCH --job-name=gwm
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --cpus-per-task=8
#SBATCH --gpus-per-node=1
#SBATCH --time=24:00:00
#SBATCH --signal=B:TERM@120
#SBATCH --requeue
#SBATCH --open-mode=append
set -euo pipefail

cd "$SLURM_SUBMIT_DIR"
export PATH="$PWD/.venv/bin:$PATH" GWM_HOME="${GWM_HOME:-$PWD/.gwm}"
gpus=${SLURM_GPUS_ON_NODE:-0}
export GWM_TRAIN_WORKERS="${GWM_TRAIN_WORKERS:-$((SLURM_JOB_NUM_NODES * (gpus > 0 ? gpus : 1)))}"
export GWM_TRAIN_STOP_SECONDS=100

head=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | sed -n 1p)
export GWM_RAY_ADDRESS="$head:$((20000 + SLURM_JOB_ID % 10000))" # jobs may share a node
export RAY_AUTH_MODE=token RAY_AUTH_TOKEN_PATH="$GWM_HOME/ray_token_$SLURM_JOB_ID"
mkdir -p "$GWM_HOME"
PREFECT_HOME=$(mktemp -d) # node-local, because Prefect's SQLite does not work on a shared file system
export PREFECT_HOME
trap 'rm -rf "$RAY_AUTH_TOKEN_PATH" "$PREFECT_HOME"' EXIT
(umask 077 && head -c 32 /dev/urandom | base64 > "$RAY_AUTH_TOKEN_PATH")

# By itself Ray would count the CPUs and memory of the whole node, not those of the allocation.
node=(--disable-usage-stats --num-cpus="$SLURM_CPUS_PER_TASK")
megabytes=${SLURM_MEM_PER_NODE:-$((${SLURM_MEM_PER_CPU:-0} * SLURM_CPUS_PER_TASK + ${SLURM_MEM_PER_GPU:-0} * gpus))}
if ((megabytes > 0)); then
  store=${GWM_RAY_OBJECT_STORE_MB:-256}
  node+=(--memory=$(((megabytes - store) << 20)) --object-store-memory=$((store << 20)))
fi

# This is `ray start` without the dashboard, whose process queries cloud metadata addresses.
start_node=(python -m tasks.compute.start_node)
"${start_node[@]}" --head --port="${GWM_RAY_ADDRESS#*:}" "${node[@]}"
others=$((SLURM_JOB_NUM_NODES - 1))
if ((others > 0)); then
  # Some Slurm versions since 22.05 do not pass the job's --cpus-per-task on to srun.
  srun --nodes="$others" --ntasks="$others" --exclude="$head" --cpus-per-task="$SLURM_CPUS_PER_TASK" \
    "${start_node[@]}" --address="$GWM_RAY_ADDRESS" "${node[@]}" --block &
  "${start_node[@]}" --wait-for "$SLURM_JOB_NUM_NODES"
fi

[[ ${1:-} == [a-z]* ]] || set -- train "$@"
[[ $1 != train ]] || set -- train --resume "slurm-$SLURM_JOB_ID" "${@:2}"
gwm "$@" &
command=$!
trap 'kill -TERM "$command"; wait "$command" || true; scontrol requeue "$SLURM_JOB_ID"; exit' TERM
wait "$command"
