"""Recipes that train the checkpoints in ``tasks/weights/bundled``."""
