"""Checks that every public Python call in ``tests/resources/public_calls.txt`` works, and keeps that record.

``python -m tests.public_calls`` checks, and with ``--record`` first adds the calls of the working tree. Names and
signatures are compared, not behaviour. Recording never drops a call that has stopped working, and is refused
while a new name is missing from ``docs/api.md``.
"""
