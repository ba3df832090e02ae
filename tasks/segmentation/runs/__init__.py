"""Runs over many clips: sequentially, one clip per Ray worker, or one chunk of a long clip per worker."""
