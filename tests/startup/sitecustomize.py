"""Runs at the start of each Python process that a test starts, such as a command, a server or a Ray worker.

Full garbage collections slow down the import of torch, Prefect and MLflow. Young cycles are still collected.
"""

import gc

gc.set_threshold(5000, 10, 100)
