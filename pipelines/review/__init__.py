"""The review page: a small loopback server, and one page of plain HTML, CSS and JavaScript in ``static``."""

from pipelines.review._server import ReviewPage, review_page

__all__ = ["ReviewPage", "review_page"]
