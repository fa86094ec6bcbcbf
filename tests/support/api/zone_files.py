"""A zone file for tests of the API."""

TEXT = """\
$TTL 300
@ SOA ns1 host 1 3600 600 604800 60
@ NS ns1
ns1 A 192.0.2.53
mail A 192.0.2.25 ; rack 4
; qdns-disabled: old A 192.0.2.9
@ MX 10 mail
"""
