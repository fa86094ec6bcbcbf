"""The HTTP server, access control and the API under /v1.

A request passes ``server``, ``app`` and ``dispatch``. Its handler gets the components of the node from ``context``.

- ``http`` has what all handlers need: routes, requests, errors and limits.
- ``auth`` decides who the client is and what it may do.
- ``review`` finds the harms of a write, and the advice about it.
- ``v1`` has the handlers. The outer packages ``node.dashboard`` and ``node.compat`` add their own.
"""
