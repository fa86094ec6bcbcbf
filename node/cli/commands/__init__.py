"""The commands of qdns, with one module for each noun. ``node.cli.main`` lists them."""
