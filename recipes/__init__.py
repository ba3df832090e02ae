"""Training code of the checkpoints in ``tasks/weights/bundled``; ``python -m recipes`` runs it."""
