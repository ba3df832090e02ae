"""Which registered version the cameras run, which follow ``models:/NAME@champion``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tasks.base.settings import Settings
from tasks.registry.runs import mlflow_client, mlflow_errors
from tasks.registry.versions import CHAMPION, RegisteredModel, camera_model_name, find_alias, set_alias
from tasks.storage.location import location

if TYPE_CHECKING:
    from tasks.registry.model_files import ModelFiles

CAMERAS = "cameras"
"""Alias of the latest champion that the gate has found no worse on streams than the cameras' model before it."""


def can_stream(model: ModelFiles) -> bool:
    """Return whether a model runs on the frames of a camera as they arrive."""
    method = model.experiment.method
    return method.is_causal or method.predictor == "objects"


def find_camera_model(settings: Settings, name: str) -> RegisteredModel | None:
    """Return the version that cameras follow; None if they keep the bundled model.

    A champion that was trained for streams needs no alias, because it was compared on streams for its promotion.
    """
    from tasks.registry.model_files import read_experiment  # imports torch
    from tasks.registry.registry import resolve_model

    if followed := find_alias(settings, name=name, alias=CAMERAS):
        return followed
    if champion := find_alias(settings, name=name, alias=CHAMPION):
        method = read_experiment(location(resolve_model(champion.reference, settings))).method
        if method.is_causal or getattr(method, "for_streams", False):
            return champion
    return find_alias(settings, name=camera_model_name(name), alias=CHAMPION)


def point_cameras(settings: Settings, name: str, reference: str | None) -> None:
    """Give the alias to a version of ``name``. For None, or a version of ``camera_model_name``, it is removed."""
    if reference and reference.startswith(f"models:/{name}/"):
        set_alias(settings, name=name, alias=CAMERAS, version=int(reference.rpartition("/")[2]))
    elif find_alias(settings, name=name, alias=CAMERAS):
        with mlflow_errors(f"remove alias {CAMERAS} of {name}"):
            mlflow_client(settings).delete_registered_model_alias(name, CAMERAS)
