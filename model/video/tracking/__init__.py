"""Turns the foreground of a chunk into objects with ids, and links the objects of consecutive chunks."""
