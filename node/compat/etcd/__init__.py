"""The etcd v2 API with the keys of HelixDNS."""
