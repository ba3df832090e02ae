"""Bundled checkpoints, named pretrained weights, and networks built from them: optical flow, backbones, features."""
