"""The functions that apply log commands to a draft, and the limits that apply to every entry.

Each subject has one module. All nodes must get the same result, so nothing here may use a clock or randomness.
"""
