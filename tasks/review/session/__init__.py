"""A review session: the open clips, and the threads that propagate edits, measure masks, transcode and save."""
