"""DNS data without I/O: names, RRsets, serials and zones.

The package ``dnssec`` signs zones, and ``files`` has their text formats.
"""
