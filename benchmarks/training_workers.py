"""Training on one worker and on two, on Ray Train and on bare torch.distributed, and where a step's time goes.

The demo's U-Net on rendered footage that fits into memory, one thread a worker, a checkpoint at the end only. All run
the same loop. Throughput comes from the timestamps of the MLflow metrics, without the warm-up steps.
"""

from __future__ import annotations

import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import patch

import torch
from torch import distributed as dist
from torch.multiprocessing import spawn

from benchmarks.ingest import RECIPE
from model.methods.gwm import Gwm
from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig, load_experiment
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.registry.runs import mlflow_client
from tasks.synthetic.footage import render_footage
from tasks.training.data.loader import TrainingLoader
from tasks.training.driver.train import train
from tasks.training.loop.loop import WorkerContext, training_loop
from tasks.training.state.job import TrainingJob

PRESETS = Path(__file__).parents[1] / "pipelines" / "experiments"
NUM_STEPS = 40
WARM_UP = 10
LAUNCH = "tasks.training.driver.train._launch"


def experiment() -> ExperimentConfig:
    """Return the preset, shortened and logging every step."""
    short = [f"optimisation.num_steps={NUM_STEPS}", "optimisation.precision=f32", "recording.log_every_steps=1"]
    return load_experiment("demo", PRESETS, [*short, "optimisation.motion_mask_weight=0"])


def samples_per_second(dataset: str, folder: Path, num_workers: int) -> float:
    """Train, and return the throughput after warm-up. With 0 workers, train in this process."""
    settings = Settings(home=folder, train_workers=num_workers, train_threads=1, device="cpu", ray_cpus=4)
    config = experiment()
    run_id = train(config, dataset, None, settings).run_id
    points = mlflow_client(settings).get_metric_history(run_id, "train/loss")[WARM_UP:]
    seconds = (points[-1].timestamp - points[0].timestamp) / 1000
    return (len(points) - 1) * config.optimisation.global_batch_size / seconds


def run_bare(rank: int, num_workers: int, job: TrainingJob, meeting: str) -> None:
    """Run one worker of a process group without Ray."""
    dist.init_process_group("gloo", init_method=meeting, rank=rank, world_size=num_workers)
    cpu = torch.device("cpu")
    training_loop(job, WorkerContext(device=cpu, rank=rank, world_size=num_workers, local_world_size=num_workers))
    dist.barrier()


def without_ray(num_workers: int) -> AbstractContextManager[Any]:
    """Start the workers as plain processes instead of by Ray Train."""

    def launch(job: TrainingJob, _: object) -> None:
        meeting = f"file://{job.settings.home_path}/meeting"
        spawn(run_bare, args=(num_workers, job, meeting), nprocs=num_workers)

    return patch(LAUNCH, launch)


class Stopwatch:
    """Adds up the seconds that functions take."""

    def __init__(self) -> None:
        self.seconds: Counter[str] = Counter()

    def around(self, name: str, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a function so that its calls are timed."""

        def timed(*arguments: Any, **options: Any) -> Any:
            started = time.perf_counter()
            try:
                return function(*arguments, **options)
            finally:
                self.seconds[name] += time.perf_counter() - started

        return timed

    def waiting(self, function: Callable[..., Iterator[Any]]) -> Callable[..., Iterator[Any]]:
        """Wrap a generator function so that the time its consumer waits is recorded."""

        def iterate(*arguments: Any) -> Iterator[Any]:
            following = self.around("waiting for data", next)
            end = object()
            source = function(*arguments)
            while (item := following(source, end)) is not end:
                yield item

        return iterate


def parts_of_a_step(dataset: str, folder: Path) -> dict[str, float]:
    """Return the fraction of a step that each part takes, in one process with one thread."""
    watch = Stopwatch()
    parts = [
        (Gwm, "training_loss", "network, forward"),
        (Gwm, "_flow_reconstruction", "loss"),
        (torch.Tensor, "backward", "backward"),
        (torch.optim.AdamW, "step", "optimiser"),
    ]
    with ExitStack() as stack:
        for owner, name, part in parts:
            stack.enter_context(patch.object(owner, name, watch.around(part, getattr(owner, name))))
        stack.enter_context(patch.object(TrainingLoader, "iterate", watch.waiting(TrainingLoader.iterate)))
        samples_per_second(dataset, folder, 0)
    watch.seconds["network, forward"] -= watch.seconds["loss"]
    return {part: seconds / watch.seconds.total() for part, seconds in watch.seconds.most_common()}


def main() -> None:
    """Print samples per second of each way to run, and the parts of a step."""
    ways: dict[str, tuple[int, AbstractContextManager[Any]]] = {
        "in one process (peer)": (0, nullcontext()),
        "bare DDP, 2 workers": (2, without_ray(2)),
        "Ray Train, 1 worker": (1, nullcontext()),
        "Ray Train, 2 workers": (2, nullcontext()),
    }
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        render_footage(folder / "rendered", num_clips=4, num_frames=12, size=(128, 224))
        dataset = str(folder / "dataset")
        plan = prepare_ingest([str(folder / "rendered" / "footage")], dataset, make_recipe(RECIPE))
        run_ingest(plan, dataset, Settings(ingest_actors=0))
        print(f"training, batch {experiment().optimisation.global_batch_size} shared by the workers, one thread each")
        peer = 0.0
        for number, (title, (num_workers, way)) in enumerate(ways.items()):
            with way:
                rate = samples_per_second(dataset, folder / str(number), num_workers)
            peer = peer or rate
            print(f"  {title:<46} {rate:10.2f} samples/s {rate / peer:8.2f} x", flush=True)
        for part, share in parts_of_a_step(dataset, folder / "parts").items():
            print(f"  {part:<46} {share:10.1%} of a step")


if __name__ == "__main__":
    main()
