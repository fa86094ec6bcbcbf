"""The status of the cluster, its problems, liveness and the metrics. It serves no requests: ``node.api`` does.

``context`` has the components that these modules read. Each subject has a module ``*_problems``; ``cluster_problems``
collects their results.
"""
