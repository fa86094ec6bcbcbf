"""Log commands and the values in them.

These modules define data and its encoding. They import neither the State nor the functions that change it.
"""
