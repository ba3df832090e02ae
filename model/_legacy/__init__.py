"""Keeps the calls of earlier releases to ``model`` working: a table of aliases, and wrappers where none will do."""
