"""The node as a member of the cluster.

``cluster`` proposes commands and holds the newest State. ``leader_tasks`` does the scheduled work of the leader.
``cluster_tables`` and ``oidc_client`` decrypt the secrets in the State, and ``peers`` asks the APIs of the other nodes.
"""
