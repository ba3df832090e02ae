"""Prefect flows, presets of experiments, and the command line."""
