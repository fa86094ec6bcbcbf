"""A model test of the promise that no visitor is sent to a dead server; ``run.py`` is the place to start."""
