"""Synthetic footage with exact masks and optical flow: textured objects that move over layered backgrounds.

``render_footage`` writes the demo's clips, and ``random_scene`` generates training scenes from a seed.
"""
