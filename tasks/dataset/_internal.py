"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.dataset._catalog import clip_times
from tasks.dataset._damage import damaged_shards, report_damage
from tasks.dataset.pseudo_labels import _read as read_label_array
from tasks.dataset.pseudo_labels import has_pseudo_labels

__all__ = ["clip_times", "damaged_shards", "has_pseudo_labels", "read_label_array", "report_damage"]
