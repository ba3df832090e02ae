"""The training data of the detector: verified tracks, the keyframes that they label, and the samples made of those."""
