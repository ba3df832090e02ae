"""Synthetic footage with exact masks and optical flow: textured objects that move over layered backgrounds.

``render_footage`` writes the demo's clips, and ``random_scene`` generates training scenes from a seed.
"""

from tasks.footage.rendering.footage import RenderedClip, render_footage
from tasks.footage.rendering.random_scenes import random_scene
from tasks.footage.rendering.recording import recorded
from tasks.footage.rendering.scene import Scene

__all__ = [
    "RenderedClip",
    "Scene",
    "random_scene",
    "recorded",
    "render_footage",
]
