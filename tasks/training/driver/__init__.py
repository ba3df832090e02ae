"""Starts or resumes a training, in this process or on Ray Train workers, and publishes its model."""
