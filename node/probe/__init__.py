"""Health checks: this package probes endpoints and turns the results into this node's votes.

``prober`` keeps the schedule, ``checks`` runs one probe, and ``voter`` proposes the votes that changed. ``isolation``
stops the votes of a node without a network. ``permissions`` and ``shares`` restrict the checks of limited clients.

For endpoints that are host names, ``host_lookups`` asks the ``resolver``, ``address_reporter`` proposes the addresses that
changed, and ``host_probe`` probes them.
"""
