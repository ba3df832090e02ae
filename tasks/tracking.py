"""The former name of ``tasks.registry``, which scripts of earlier releases import."""

from tasks.registry import *  # noqa: F403
