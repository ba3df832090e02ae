"""The review page: a small loopback server, and one page of plain HTML, CSS and JavaScript in ``static``."""
