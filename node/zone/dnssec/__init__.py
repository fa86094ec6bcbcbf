"""DNSSEC keys, and the signing and checking of zones."""
