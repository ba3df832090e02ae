"""The steps of a pipeline's plan. Each takes an ``Estimate`` of the foreground and returns a better one.

A step holds its settings and applies an algorithm of ``cues/`` to the estimate. The plan decides whether it runs.
"""
