"""Region similarity J, boundary accuracy F, measures of still images, and measures of tracking."""
