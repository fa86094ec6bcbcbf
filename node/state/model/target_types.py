"""The types of push targets. The command line reads them, so this module imports nothing slow."""

from typing import Literal, get_args

TargetType = Literal[
    "rfc2136", "powerdns", "desec", "gandi", "hetzner", "digitalocean", "cloudflare", "dynu", "route53"
]
TARGET_TYPES: tuple[str, ...] = get_args(TargetType)
TARGET_TITLES = (
    "Name server",
    "PowerDNS",
    "deSEC",
    "Gandi",
    "Hetzner",
    "DigitalOcean",
    "Cloudflare",
    "Dynu",
    "Amazon Route 53",
)
"""What forms call the types, in the same order."""
