"""The HTTP API and the dashboard.

A request passes ``server``, ``app`` and ``dispatch``. Its handler gets the components of the node from ``context``.

- ``http`` has what all handlers need: routes, requests, errors and limits.
- ``auth`` decides who the client is and what it may do.
- ``monitoring`` computes the status, its problems and the metrics.
- ``v1``, ``dashboard``, ``etcd``, ``powerdns`` and ``external_dns`` have the handlers.
"""
