"""The former name of ``tasks.dataset.describe``."""

from tasks.dataset.describe import *  # noqa: F403
