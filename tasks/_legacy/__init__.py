"""Keeps the calls of earlier releases to ``tasks`` working: a table of aliases, and wrappers where none will do."""
