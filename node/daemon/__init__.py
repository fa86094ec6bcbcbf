"""The node as a process: builds the components, connects them, and starts, reloads and stops them."""
