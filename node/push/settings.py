"""Settings of the pusher."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.config.tsig import TsigSecret


@dataclass(frozen=True, slots=True)
class PusherSettings:
    """Secrets by the names that targets use, and times in seconds."""

    tsig: Mapping[str, TsigSecret] = field(default_factory=dict, repr=False)
    """By key name in lower case without final dot."""
    tokens: Mapping[tuple[str, str, str], str] = field(default_factory=dict, repr=False)
    """By ``token_key``."""
    takeover_s: float = 3.0
    """Time that each earlier node has to push first."""
    retry_first_s: float = 0.5
    retry_max_s: float = 30.0
    serial_every_s: float = 10.0
    """Interval for reading the serials, which show changes by others."""
    verify_every_s: float = 60.0
    """Interval for reading the records to find changes by others."""
    verify_api_every_s: float = 600.0
    """Seconds between two full readings of a zone at an HTTP API, unless its rates demand more."""
    attempt_s: float = 60.0
    """An attempt fails after this time without a response or a wait for the provider."""
    attempts_max: int = 16
    """Maximum number of targets that are pushed to at the same time."""
