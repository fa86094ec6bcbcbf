"""A zone file in which the checks find no fault."""

from node.zone.name import from_text

ORIGIN = from_text("example.com")
GOOD = """\
@ SOA ns1 host 1 3600 600 604800 60
@ NS ns1
@ NS ns2.example.net.
ns1 A 192.0.2.1
@ MX 10 mail
mail A 192.0.2.2
www CNAME mail
*.wild A 192.0.2.3
at CNAME any.wild
_sip._tcp SRV 0 0 5060 mail
sub NS ns.sub
sub NS ns1
ns.sub A 192.0.2.4
off NS elsewhere.example.org.
@ TXT "v=spf1 mx -all"
"""
