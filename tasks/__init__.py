"""Ray tasks and the plain functions behind them: footage, datasets, training, evaluation, segmentation."""

from model._legacy import importer as _importer
from tasks._legacy import aliases as _aliases

_importer.install(_aliases.MODULES, _aliases.NAMES, _aliases.SUCCESSORS)
