"""Stand-ins for the HTTP APIs of DNS providers.

Each enforces the rates, quotas, types and syntax that its service documents, and names its sources. They model the
services and not our clients, so they use nothing from ``node``. The texts of their errors are our own.
"""

from tests.support.push.providers.base import TOKEN, ZONE, Answer, Fake
from tests.support.push.providers.cloudflare import FakeCloudflare
from tests.support.push.providers.desec import FakeDeSec
from tests.support.push.providers.digitalocean import FakeDigitalOcean
from tests.support.push.providers.dynu import FakeDynu
from tests.support.push.providers.gandi import FakeGandi
from tests.support.push.providers.hetzner import FakeHetzner
from tests.support.push.providers.powerdns import FakePowerDns
from tests.support.push.providers.route53 import FakeRoute53

__all__ = [
    "FAKES",
    "TOKEN",
    "ZONE",
    "Answer",
    "Fake",
    "FakeCloudflare",
    "FakeDeSec",
    "FakeDigitalOcean",
    "FakeDynu",
    "FakeGandi",
    "FakeHetzner",
    "FakePowerDns",
    "FakeRoute53",
]

FAKES: dict[str, type[Fake]] = {
    "powerdns": FakePowerDns,
    "desec": FakeDeSec,
    "gandi": FakeGandi,
    "hetzner": FakeHetzner,
    "digitalocean": FakeDigitalOcean,
    "cloudflare": FakeCloudflare,
    "dynu": FakeDynu,
    "route53": FakeRoute53,
}
