"""The training of the method ``realtime``, which the detector's training has replaced.

No preset uses it. It continues the models and the unfinished trainings of releases up to 0.5.0, and keeps their calls.
"""
