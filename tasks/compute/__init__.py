"""Compute resources: devices, CPUs and memory, threads, and Ray actor pools.

Import ``cluster`` and ``pool`` as submodules; they are not re-exported because importing Ray is slow.
"""
