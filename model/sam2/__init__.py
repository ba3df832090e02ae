"""SAM 2.1 tiny (Ravi et al. 2024, arXiv 2408.00714), for inference: outlines what is pointed at, and finds it again.

It learned from masks that people drew. So it serves a person's corrections, and nothing that is called label-free.
Pictures may be smaller than its authors' 1024 pixels, which is what lets a CPU answer a click.
"""

from model.sam2._decoder import Outlines, Point
from model.sam2._encoder import Features
from model.sam2._memory import Memory
from model.sam2._network import Sam2

__all__ = ["Features", "Memory", "Outlines", "Point", "Sam2"]
