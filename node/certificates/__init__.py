"""Issues, loads and renews X.509 certificates.

- ``issuing`` creates keys, the CA and certificates.
- ``files`` reads them. ``server`` and ``api`` show them to clients, ``client`` and ``node_client`` verify servers,
  and ``expiry`` warns in time.
- With an online CA, ``authority`` signs for nodes that join. ``renewer`` renews the certificates of this node
  according to ``rules``, and ``replicas`` lets a voter do that for a replica.
- ``acme_order`` orders a public certificate and ``acme_store`` keeps it, both for ``node.daemon.acme_renewer``.

The Raft port loads its own files in ``raft.network.tls``, because ``raft`` does not import ``node``.
"""
