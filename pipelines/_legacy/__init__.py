"""Keeps the calls of earlier releases to ``pipelines`` working: a table of aliases, and wrappers where none will do."""
