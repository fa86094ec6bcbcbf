"""Run the examples of docs/reference/api.md."""

import re

import pytest

from tests.docs.commands import ROOT, blocks
from tests.live.conftest import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]

PAGE = ROOT / "docs" / "reference" / "api.md"
ADMIN = "export QDNS_TOKEN_FILE=admin-token\n"


def test_the_examples(shell: Shell) -> None:
    """From the first token on, every client needs one."""
    shell("qdns zone create example.org --ns ns1.example.org")
    tokens, users, reset_totp = blocks(PAGE, "sh", heading="Authentication and scopes")
    assert 2 == len(re.findall(r"^qdns_\w+_[0-9a-f]{64}$", shell(tokens), re.MULTILINE))
    assert "token is required" in shell("qdns token list 2>&1 || test $? = 5")
    assert ["admin", "ci"] == shell(f"{ADMIN}qdns token list -o name").split()

    shell(ADMIN + users.replace("qdns user", "echo correct horse battery | qdns user"))
    shell(ADMIN + "echo correct horse battery | qdns user create alice --scope read")
    assert "unchanged" in shell(ADMIN + reset_totp)  # she has no second factor

    for write in blocks(PAGE, "sh", heading="Writes"):
        assert '"changed":true' in shell(write)
    assert "192.0.2.7\n" == shell("dig +short www.shop.test @127.0.0.1 -p 9000")

    shell('printf \'[[zones]]\\nname = "more.test"\\nnameservers = ["ns1.example.org"]\\n\' > cluster.toml')
    (plan_and_apply,) = blocks(PAGE, "sh", heading="Configuration files")
    output = shell(ADMIN + plan_and_apply)
    assert 2 == output.count("+ zone more.test")
    assert "1 to add: applied" in output
