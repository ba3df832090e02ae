"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.decoding._rates import IMAGE_FRAME_RATE, image_frame_rate

__all__ = ["IMAGE_FRAME_RATE", "image_frame_rate"]
