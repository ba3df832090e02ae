"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.training.state._interrupted import unfinished_config

__all__ = ["unfinished_config"]
