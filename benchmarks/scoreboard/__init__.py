"""Scores a preset or model on all annotated footage."""
