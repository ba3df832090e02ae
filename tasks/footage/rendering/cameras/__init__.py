"""Synthetic recordings of static and moving cameras, with exact object ids: the training data of the real-time model.

Drawn figures and real cut-outs move over photographs and real videos. The recordings contain what misleads background
subtraction and is not foreground: shadows, reflections, foliage, water, smoke, precipitation, insects, clouds, lamps,
haze, camera shake, parallax, captions, sensor noise and compression.
"""

from tasks.footage.rendering.cameras._crowds import Crowd, Kind, Sprite, drawn_kinds, random_crowd, sprite_of
from tasks.footage.rendering.cameras._material import (
    CameraKind,
    CameraObjects,
    LabelledVideo,
    Material,
    Specimen,
    animated_cut_out,
    cut_outs,
    mask_core,
)
from tasks.footage.rendering.cameras._noise import SIZE, MovingNoise
from tasks.footage.rendering.cameras._recording import Recording, Replay
from tasks.footage.rendering.cameras._scene import FAINT_FRACTION, FILMED, CameraScene, Playable, Population, SceneFrame

__all__ = [
    "FAINT_FRACTION",
    "FILMED",
    "SIZE",
    "CameraKind",
    "CameraObjects",
    "CameraScene",
    "Crowd",
    "Kind",
    "LabelledVideo",
    "Material",
    "MovingNoise",
    "Playable",
    "Population",
    "Recording",
    "Replay",
    "SceneFrame",
    "Specimen",
    "Sprite",
    "animated_cut_out",
    "cut_outs",
    "drawn_kinds",
    "mask_core",
    "random_crowd",
    "sprite_of",
]
