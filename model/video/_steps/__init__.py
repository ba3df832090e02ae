"""The steps of a pipeline's plan. Each takes an ``Estimate`` of the foreground and returns a better one.

A step holds its settings and applies an algorithm of ``cues/`` to the estimate. The plan decides whether it runs.
"""

from model.video._steps.appearance import CompleteByAppearance, CompleteByColour
from model.video._steps.base import Context, Estimate, Plan, Step, run_steps
from model.video._steps.ids import track
from model.video._steps.model import ApplyModel, model_of
from model.video._steps.pauses import FillPauses
from model.video._steps.plate import AddSmallObjects, SubtractPlate, SubtractSampledPlate
from model.video._steps.proposals import AddProposedObjects
from model.video._steps.seeds import (
    KeepChangedSeeds,
    KeepConfirmedSeeds,
    SeedFromMotion,
    SeedFromObjectness,
    SeedFromPlate,
)
from model.video._steps.steady import AddSteadyRegions

__all__ = [
    "AddProposedObjects",
    "AddSmallObjects",
    "AddSteadyRegions",
    "ApplyModel",
    "CompleteByAppearance",
    "CompleteByColour",
    "Context",
    "Estimate",
    "FillPauses",
    "KeepChangedSeeds",
    "KeepConfirmedSeeds",
    "Plan",
    "SeedFromMotion",
    "SeedFromObjectness",
    "SeedFromPlate",
    "Step",
    "SubtractPlate",
    "SubtractSampledPlate",
    "model_of",
    "run_steps",
    "track",
]
