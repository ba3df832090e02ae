"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.registry._registry import find_damage, register_logged
from tasks.registry._versions import RIVAL

__all__ = ["RIVAL", "find_damage", "register_logged"]
