"""The sentences for the kinds, codes and values that the State stores. They are made when somebody reads them.

``node.state.machine`` must not import this package, so new words need no new format.
"""
