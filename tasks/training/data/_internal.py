"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.training.data._detector.rounds import DetectorRounds

__all__ = ["DetectorRounds"]
