"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.registry._model_files import verify_model
from tasks.registry._registry import find_damage, register_logged
from tasks.registry._request_limits import read_request
from tasks.registry._versions import RIVAL

__all__ = ["RIVAL", "find_damage", "read_request", "register_logged", "verify_model"]
