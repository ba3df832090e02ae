"""Read a dataset: verify, preview and export it; and trace masks back to footage."""
