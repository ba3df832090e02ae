"""Visualisation: mask overlays, colour-coded optical flow, videos and HTML pages.

Import the modules by name, so that PyAV is loaded only with ``video``.
"""
