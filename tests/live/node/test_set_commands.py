"""``set`` of objects with secrets, which a real node must decrypt and keep."""

import json

import pytest

from tests.support.shell import Shell

pytestmark = [pytest.mark.live, pytest.mark.xdist_group("fixed ports")]


@pytest.mark.safety
def test_tsig_key(shell: Shell) -> None:
    shell("qdns tsig create xfr --transfer --algorithm hmac-sha512")
    shell("qdns tsig set xfr --no-transfer --grant 'a.example.com TXT'")
    key = json.loads(shell("qdns tsig show xfr --json"))
    assert key["algorithm"] == "hmac-sha512"
    assert key["transfer"] is False
    assert len(key["grant"]) == 1
    assert key["problem"] == ""
    assert "unchanged" in shell("qdns tsig set xfr --no-transfer")


@pytest.mark.safety
def test_password_stays_with_its_mail_server(shell: Shell) -> None:
    addresses = "--sender a@example.net --recipient b@example.net"
    shell(
        f"echo pw | qdns notify create night mail --server 127.0.0.1:1 {addresses} --user u --password-file -"
    )
    assert "changed" in shell("qdns notify set night --recipient c@example.net").split()
    assert "enter the password again" in shell("! qdns notify set night --server 127.0.0.1:2 2>&1")


@pytest.mark.safety
def test_push_target_keeps_its_token(shell: Shell) -> None:
    shell("echo t | qdns push create dns desec --url http://127.0.0.1:1 --zone example.com --secret-file -")
    shell("qdns push set dns --min-interval 9s")
    target = json.loads(shell("qdns push show dns --json"))
    assert target["min_interval"] == "9s"
    assert target["zones"] == ["example.com"]
    assert "token is required" in shell("! qdns push set dns --url http://127.0.0.1:2 2>&1")


def test_node(shell: Shell) -> None:
    name = shell("qdns node list -o name").strip()
    shell(f"qdns node set {name} --site ams")
    assert json.loads(shell(f"qdns node show {name} --json"))["site"] == "ams"
