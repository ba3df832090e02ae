"""Segments footage into result folders, and the clips of a dataset into its masks table.

The masks come from ``tasks.prediction``. ``results`` writes a clip's masks, overlay, page and provenance, ``runs``
distributes many clips over Ray workers, and ``dataset`` does both for a dataset.
"""
