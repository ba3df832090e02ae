"""Runs at the start of each Python process that a test starts, such as a command, a server or a Ray worker.

Full garbage collections, during the import of torch, Prefect and MLflow and again at exit, take a quarter of the time
of such a process. Young cycles are still collected.
"""

import atexit
import gc

gc.set_threshold(5000, 10, 100)
atexit.register(gc.freeze)
