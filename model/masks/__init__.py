"""The geometry of images, masks and id maps as NumPy arrays: regions, regions of interest, run lengths and resizing.

The package does not import torch. Two modules that do are imported by name: ``soft`` for soft masks as tensors, and
``propagation`` for carrying masks along optical flow.
"""
