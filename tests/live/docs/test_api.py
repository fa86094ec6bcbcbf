"""Run the examples of docs/reference/api.md."""

import pytest

from tests.support.documents import ROOT, blocks
from tests.support.shell import Shell

pytestmark = [pytest.mark.live, pytest.mark.safety, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "api.md"


def test_the_examples(shell: Shell) -> None:
    """From the first token on, every client needs one."""
    shell("qdns token create admin --scope admin > admin-token")
    assert "token is required" in shell("qdns token list 2>&1 || test $? = 5")
    (batch,) = blocks(PAGE, "sh", heading="Writes")
    assert '"changed":true' in shell(batch)
    assert shell("dig +short www.shop.test @127.0.0.1 -p 9000") == "192.0.2.7\n"
