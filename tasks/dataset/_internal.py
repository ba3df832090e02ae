"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.dataset.pseudo_labels import _read as read_label_array

__all__ = ["read_label_array"]
