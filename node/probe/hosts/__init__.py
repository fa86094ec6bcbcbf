"""Looks up the host names of endpoints and ALIAS records, and reports their addresses.

``host_lookups`` asks the ``resolver``, ``address_reporter`` proposes the addresses that changed, and
``host_probe`` probes them.
"""
