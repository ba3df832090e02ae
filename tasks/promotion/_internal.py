"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.promotion._champion import offer_to_cameras, review_after_upgrade
from tasks.promotion._choice import ModelChoice, choose_model

__all__ = ["ModelChoice", "choose_model", "offer_to_cameras", "review_after_upgrade"]
