repos:
  - repo: local
    hooks:
      - id: format
        name: ruff format
        entry: python -m ruff format --force-exclude
        language: system
        types: [python]
      - id: lint
        name: ruff check
        entry: python -m ruff check --force-exclude
        language: system
        types: [python]
      - id: types
        name: mypy --strict
        entry: python -m mypy
        language: system
        pass_filenames: false
        types: [python]
      - id: imports
        name: import contracts
        entry: make imports PYTHON=python
        language: system
        pass_filenames: false
        types: [python]
