"""How ``qdns`` and the API tell a selector from the name of one object."""

import ipaddress


def has_wildcard(text: str) -> bool:
    """Return whether the text is a pattern, unless an object has exactly this name."""
    return "*" in text or "?" in text


def selects_endpoints(text: str) -> bool:
    """Return whether the text can stand for several endpoints of a service, unlike an address or a name."""
    return has_wildcard(text) or "/" in text or text.startswith(("tag:", "site:"))


def is_address(text: str) -> bool:
    """Return whether the text is only an address or a network, which matches in every service."""
    try:
        ipaddress.ip_network(text.removeprefix("[").removesuffix("]"), strict=False)
    except ValueError:
        return False
    return True
