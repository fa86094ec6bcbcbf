"""Pushes committed RRsets to other name servers and DNS services.

``desired_rrsets`` computes what a target should hold, ``schedule`` decides which node acts and when, and ``pusher``
runs the attempts. ``delivery`` compares and replaces RRsets through a client from ``rfc2136`` or ``providers``.
"""
