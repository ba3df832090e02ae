"""Inference-only SAM 2.1 tiny (Ravi et al. 2024, arXiv 2408.00714): prompted masks and their propagation in video.

SAM 2 was trained on human annotations, so it is used only for interactive corrections, never in the label-free
pipeline. Images may be smaller than the original 1024 pixels, which makes clicks fast enough on a CPU.
"""

from model.sam2._decoder import Outlines, Point
from model.sam2._embedding import Embedding, TrackMemory
from model.sam2._encoder import Features
from model.sam2._memory import Memory
from model.sam2._network import Sam2

__all__ = ["Embedding", "Features", "Memory", "Outlines", "Point", "Sam2", "TrackMemory"]
