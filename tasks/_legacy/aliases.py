"""Where the legacy modules and names of ``tasks`` are today. ``model/_legacy/importer.py`` describes the format."""

MODULES: dict[str, str] = {
    "tasks.tracking": "tasks.registry",
    "tasks.tracking.gwm_model_loader": "tasks.gwm_model_loader",
    "tasks.tracking.imports": "tasks.registry.imports",
}

NAMES: dict[str, dict[str, str]] = {}
