"""Benchmarks; most report speed relative to a baseline ("peer") in the same run. ``python -m benchmarks [NAME]``."""


class MissingInput(SystemExit):
    """Data or a program that a benchmark needs is absent. A run of several benchmarks continues with the next."""
