"""Edits that change only nearby pixels: brush strokes, and clicks interpreted by a label-free network."""
