"""Training code of the checkpoints in ``tasks/weights/bundled``; ``python -m pipelines.recipes`` runs it."""
