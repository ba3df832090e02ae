"""Networks, losses and the video predictor. Runs without Ray, Prefect, MLflow, PyArrow or pydantic."""

from model._legacy import aliases as _aliases
from model._legacy import importer as _importer

_importer.install(_aliases.MODULES, _aliases.NAMES, _aliases.SUCCESSORS)
