"""Read a dataset: verify, describe, preview and export it; and trace masks back to footage."""
