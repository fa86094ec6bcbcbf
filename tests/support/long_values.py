"""Long texts of the kinds that make parsers quadratic."""

KINDS = {
    "combining marks": "\u0315\u0301\u0316",
    "IDNA label": "\u4e00\u4e8c\u4e09",
    "IDNA labels": "\u00e9.",
    "digits": "9",
    "parentheses": "(",
    "brackets": "[",
    "braces": "${",
    "backslashes": "\\",
    "quotes": '"',
    "dots": "a.",
    "commas": "1,",
    "colons": ":",
    "wildcards": "*a",
}


def long_value(kind: str, length: int) -> str:
    """Return a text of this kind with so many characters."""
    return (KINDS[kind] * length)[:length]
