"""The configurations in docs/reference/push.md load, and it lists all providers.

tests/live/docs/test_push.py runs the rest of the page.
"""

import re
from pathlib import Path

from tests.node.config.helpers import MINIMAL, accepted
from tests.support.documents import ROOT, blocks
from tests.support.push.providers import FAKES

PAGE = ROOT / "docs" / "reference" / "push.md"


def test_the_configurations_load(tmp_path: Path) -> None:
    for name in ("push-key", "route53-key"):
        (tmp_path / name).write_text("4DgtOFuxTrbrSIuWSYKyoQ0ckSIV1AlEcw5m4u1rm9k=")
        (tmp_path / name).chmod(0o600)
    config = accepted(MINIMAL + "\n".join(blocks(PAGE, "toml")), base=tmp_path)
    assert [target.kind for target in config.targets] == ["rfc2136", "route53"]


def test_every_provider_is_listed() -> None:
    table = PAGE.read_text().partition("| type | updates |")[2].partition("\n\n")[0]
    assert set(re.findall(r"`(\w+)`", table)) - {"url"} == set(FAKES)
