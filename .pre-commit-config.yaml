# The project's own pinned tools (make setup), so that a hook and `make check` never disagree.
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: ruff check
        entry: .venv/bin/ruff check --force-exclude --fix
        language: system
        types_or: [python, pyi]
      - id: ruff-format
        name: ruff format
        entry: .venv/bin/ruff format --force-exclude
        language: system
        types_or: [python, pyi]
      - id: mypy
        name: mypy, strict
        entry: .venv/bin/mypy
        language: system
        pass_filenames: false
        files: ^(model|tasks|pipelines)/.*\.py$
      - id: architecture
        name: layers, cycles, sizes
        entry: .venv/bin/python -m pytest -q tests/test_architecture.py
        language: system
        pass_filenames: false
        always_run: true
