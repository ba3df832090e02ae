"""The page of ``gwm watch``: a few routes, and plain HTML, CSS and JavaScript in ``static``."""
