"""Clicks that a label-free network interprets. They change only nearby pixels."""
