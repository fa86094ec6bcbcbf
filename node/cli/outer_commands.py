"""The one list of commands in the outer package ``node.migrate``, as ``module:attribute``.

Nothing else in ``qdns`` names that package. Its modules are imported only when such a command runs.
"""

OUTER_COMMANDS = {
    "import": ("node.migrate.import_zones:import_", "Import the zones of another DNS server."),
    "compare": ("node.migrate.compare:compare", "Compare DNS answers with another server."),
}
"""Entries of ``node.cli.main.SECTIONS``."""
ETCD_IMPORT = "node.migrate.etcd_import:import_tree"
"""The function behind ``qdns zone import --etcd``."""
OTHER_FORMAT_IMPORT = "node.migrate.import_zones:import_other_format"
"""The function behind ``qdns zone import`` for a file that is not a plain zone file."""
