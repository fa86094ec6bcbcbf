"""Plans imports: compares zone files, services and keys with the State, and returns the commands.

It knows neither HTTP nor who may import. ``node.api`` checks the scopes, translates ``ImportRefused`` and proposes the
commands. ``node.migrate`` reads the files of other DNS servers, on the client.
"""
