"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.distillation._head_labels import label_with_head

__all__ = ["label_with_head"]
