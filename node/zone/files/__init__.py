"""The text formats of records: zone files (RFC 1035 section 5), and the etcd keys of HelixDNS."""
