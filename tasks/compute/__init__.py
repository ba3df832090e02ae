"""Compute resources: devices, CPUs and memory, threads, and Ray actor pools."""
