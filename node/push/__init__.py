"""Pushes committed RRsets to other name servers and DNS services.

``desired_rrsets`` computes what a target should hold, ``schedule`` decides which node acts and when, and ``pusher``
runs the attempts and reports them. An ``attempt`` chooses the zones, and ``delivery`` compares and replaces their
RRsets through a client from ``rfc2136`` or ``providers``. ``pacing`` keeps a provider's rates.
"""
