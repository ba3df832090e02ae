"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.ingest._repair import from_time, stored_options

__all__ = ["from_time", "stored_options"]
