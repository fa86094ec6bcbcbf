"""The handlers of the dashboard. Its pages are in ``templates``; styles and scripts are in ``static``."""
