"""The page of ``gwm watch``: a few routes, and plain HTML, CSS and JavaScript in ``static``."""

from pipelines.watch._app import watch_page

__all__ = ["watch_page"]
