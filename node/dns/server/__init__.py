"""The network side of DNS: listeners, the TCP worker, NOTIFY, forwarding and incoming transfers."""
