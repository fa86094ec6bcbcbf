"""The status of the cluster, its problems, liveness and the metrics.

Each subject has a module ``*_problems``; ``cluster_problems`` collects their results.
"""
