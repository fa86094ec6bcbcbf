"""The interfaces of other systems: etcd, PowerDNS, DynDNS, external-dns and rrdnsd. An outer package."""
