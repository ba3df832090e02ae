"""Clicks as SAM 2 prompts: segment the object in the clicked frame, then track it through the shot."""
