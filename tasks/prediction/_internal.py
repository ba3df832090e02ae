"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.prediction._pseudo_labels import as_stored_ids

__all__ = ["as_stored_ids"]
