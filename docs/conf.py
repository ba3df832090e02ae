"""The site of README and the guides: ``make docs``. Links that lead nowhere are errors."""

from __future__ import annotations

from sphinx.application import Sphinx

project = "GWM"
copyright = "the authors of GWM, Apache-2.0"
extensions = ["myst_parser"]
html_theme = "furo"
html_title = "GWM"

# The sources lie where GitHub shows them, so one relative link serves both.
root_doc = "README"
include_patterns = ["README.md", "CHANGELOG.md", "CONTRIBUTING.md", "docs/*.md", "infra/README.md"]
myst_heading_anchors = 3

NAVIGATION = """
```{toctree}
:hidden:

docs/tutorial
docs/segment
docs/how-it-works
docs/review
docs/watch
docs/datasets
docs/realtime
docs/models
docs/training
docs/detector
docs/labels
docs/retraining
docs/evaluation
docs/clusters
docs/kubernetes
docs/serving
docs/object-storage
infra/README
docs/commands
docs/settings
docs/api
docs/results
docs/upgrades
docs/development
CONTRIBUTING
CHANGELOG
```
"""


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    """Give the front page its table of contents, which GitHub would print as code."""
    if page == root_doc:
        source[0] += NAVIGATION


def setup(app: Sphinx) -> None:
    """Register what this file adds to Sphinx."""
    app.connect("source-read", add_navigation)
