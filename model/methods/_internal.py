"""What other packages take from the private modules of this one. These names carry no promise."""

from model.methods._detector import Detector, DetectorConfig, working_size
from model.methods._detector_network import FrameDetector, decoded_cells, tone_of
from model.methods._known_scenery import NUM_SCENES, thumbnail

__all__ = [
    "NUM_SCENES",
    "Detector",
    "DetectorConfig",
    "FrameDetector",
    "decoded_cells",
    "thumbnail",
    "tone_of",
    "working_size",
]
