"""The answer table in shared memory.

Read ``layout`` first: it has the format, with an example. ``heap`` manages the memory, ``render`` makes the block of
a name, ``dependencies`` finds the blocks that a change affects, and ``writer`` publishes them in a safe order.
"""
