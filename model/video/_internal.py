"""What other packages take from the private modules of this one. These names carry no promise."""

from model.video._change import changes
from model.video._detection import BoxTrack, Detection, detector_of, find_tracks
from model.video._detector_stream import DetectorStream
from model.video._familiarity import UNTESTED, view_of
from model.video._footage import Footage
from model.video._objects import painted
from model.video.presets import _DETECTOR as DETECTOR

__all__ = [
    "DETECTOR",
    "UNTESTED",
    "BoxTrack",
    "Detection",
    "DetectorStream",
    "Footage",
    "changes",
    "detector_of",
    "find_tracks",
    "painted",
    "view_of",
]
