"""Ingest footage into a dataset: discover it, plan each video, write its rows, commit them, and report.

A killed run leaves no partial data visible, and the next run does the remaining work.
"""
