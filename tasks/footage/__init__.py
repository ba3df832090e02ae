"""Footage: discover clips in files and folders, hash them, read their frames and audio, and split them into shots."""

from tasks.footage.discovery import discover

__all__ = ["discover"]
