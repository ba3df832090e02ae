"""Prefect flows, presets of experiments, and the command line."""

from model._legacy import importer as _importer
from pipelines._legacy import aliases as _aliases

_importer.install(_aliases.MODULES, _aliases.NAMES, _aliases.SUCCESSORS)
