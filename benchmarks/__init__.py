"""Benchmarks; most report speed relative to a baseline ("peer") in the same run. ``python -m benchmarks [NAME]``."""
