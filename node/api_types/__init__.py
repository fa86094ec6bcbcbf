"""The structs of the API's JSON responses. The server encodes them, and ``qdns`` decodes them.

A command imports these modules at its start, so they import little: neither the State nor dnspython.
The functions that fill the structs from the State are in ``builders``.

During an upgrade, ``qdns`` may ask a node of the previous release. So a new field needs a default until the next one.
"""
