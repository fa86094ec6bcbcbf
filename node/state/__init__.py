"""The replicated state machine: commands go in, states and results come out. It does no I/O.

Start with ``state`` (all replicated data), ``machine`` (applies a log entry) and ``draft`` (the next State meanwhile).

- ``model`` defines the commands and the values in them.
- ``apply`` has the functions that apply the commands, with one module for each subject.
- ``changes`` records, compares, plans and undoes changes.

``delegations``, ``zone_lifetimes`` and ``removed_records`` have the rules that a draft applies to each version of a
zone. The other modules here store a State, or answer questions about one, such as ``publishers`` and ``zone_queries``.
"""
