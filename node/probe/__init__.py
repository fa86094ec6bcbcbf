"""Health checks: this package probes endpoints and turns the results into this node's votes.

``prober`` keeps the schedule, ``checks`` runs one probe with a module of ``protocols``, and ``voter`` proposes
the votes that changed. ``isolation`` stops the votes of a node without a network. ``permissions`` and
``shares`` restrict the checks of limited clients. ``kept_connections`` and ``suspicions`` notice a failure between two
regular probes.

``hosts`` looks up host names.
"""
