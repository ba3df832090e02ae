"""Where the legacy modules and names of ``pipelines`` are today. ``model/_legacy/importer.py`` describes the format."""

MODULES: dict[str, str] = {}

NAMES: dict[str, dict[str, str]] = {}
