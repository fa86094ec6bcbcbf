"""The dashboard, an outer package. Its pages are in ``templates``; styles and scripts are in ``static``."""
