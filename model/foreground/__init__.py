"""From K segments to one foreground without labels: by motion, contrast and the image border, once per clip."""
