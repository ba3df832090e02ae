"""What the flows return, log, and attach to their runs as tables."""
