"""Corrections as data: their types, their files, and how they apply to a frame."""
