"""The online CA: voters issue the certificates of the nodes, and each node renews its own."""
