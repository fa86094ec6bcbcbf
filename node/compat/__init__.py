"""The interfaces of other systems: etcd, PowerDNS, DynDNS and external-dns. An outer package."""
