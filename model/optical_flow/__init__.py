"""Optical flow estimators behind one protocol; ``dis``, ``raft`` and ``pwc`` are imported by name."""
