"""Synthetic recordings of static and moving cameras, with exact object ids: the training data of the real-time model.

Drawn figures and real cut-outs move over photographs and real videos. The recordings contain what misleads background
subtraction and is not foreground: shadows, reflections, foliage, water, smoke, precipitation, insects, clouds, lamps,
haze, camera shake, parallax, captions, sensor noise and compression.
"""
