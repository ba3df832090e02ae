"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.training.state._checkpoint import discard_damaged_checkpoints
from tasks.training.state._interrupted import unfinished_config
from tasks.training.state._lock import one_at_a_time
from tasks.training.state._mlflow import adopt_curves
from tasks.training.state._run_folder import TakenOverError

__all__ = ["TakenOverError", "adopt_curves", "discard_damaged_checkpoints", "one_at_a_time", "unfinished_config"]
