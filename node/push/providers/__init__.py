"""Clients of DNS services with an HTTP API.

Neither octoDNS nor dns-lexicon replaces them. To change one RRset, their providers read the whole zone (255
requests for 5,000 records at DigitalOcean), some delete the old records before they add the new ones, and many
have no timeout. Services that are missing here can be filled by octoDNS from a zone transfer or the PowerDNS
API of quorumdns.
"""
