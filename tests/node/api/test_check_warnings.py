"""Writes, dry runs, the zone's page and the zone check report the same mistakes."""

import base64
import json
from unittest.mock import AsyncMock

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from node.state.model.command import PutZone
from node.zone import check
from node.zone.name import from_text
from node.zone.rdata_text import rdata_from_input
from node.zone.rrset import TXT, BadRdata
from tests.support.api.fake_cluster import SETTINGS, ZONE, Api

PATH = "/v1/zones/example.org"
_PUBLIC = rsa.RSAPublicNumbers(65537, 2**2048 - 1).public_key()
KEY = base64.b64encode(_PUBLIC.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).decode()
STRINGS = f'"v=DKIM1; h=sha256; k=rsa; "\n\t  "p={KEY[:250]}"\n\t  "{KEY[250:]}"'
OPENDKIM = f"mail._domainkey\tIN\tTXT\t( {STRINGS} )  ; ----- DKIM key mail for example.org\n"


def put(api: Api, prefix: str, type_: str, *rdatas: str, query: str = "") -> list[str]:
    response = api.put(f"{PATH}/rrsets/{prefix}example.org/{type_}{query}", json={"rdatas": rdatas})
    assert response.status_code == 200, response.text
    return list(json.loads(response.headers.get("Qdns-Warning", "[]")))


def checked(api: Api, zone: str = "example.org") -> list[str]:
    rows = api.get(f"/v1/zones/{zone}/check").json()["items"]
    return [f"{row['name']} {row['type']}: {row['text']}" for row in rows]


@pytest.mark.parametrize(
    ("prefix", "texts", "expected"),
    [
        ("", ["v=spf1 mx -all", '"v=sp" "f1"'], "several SPF"),
        ("", ['"v=spf1" "mx" "-all"'], "and a space"),
        ("", ["v=spf1 ip4:192.0.2.256 -all"], "not a valid SPF term"),
        ("", ['"v=spf1 include:a.example" "include:b.example -all"'], "not a valid SPF term"),
        ("", ["v=spf1 include=a.example -all"], "with a colon"),
        ("", ["v=spf1 -all mx"], "after all"),
        ("", ["v=spf1 include:Example.org. -all"], "includes itself"),
        ("", ["v=spf1 mx redirect=Example.org."], "redirects to itself"),
        ("", ["v=spf1 +all"], "anybody"),
        ("", ["v=spf1 " + "a " * 10 + "redirect=a.example"], "11 DNS lookups"),
        ("", ["v=DMARC1; p=none"], "belongs at _dmarc"),
        ("s._domainkey.", [f"v=DKIM1; p={KEY[:240]}"], "not a complete"),
        ("s._domainkey.", [f'v=DKIM1; p={KEY[:240]}" "{KEY[240:]}'], "base64"),
        ("s._domainkey.", ["v=DKIM1; k=rsa;", f"p={KEY}"], "several DKIM"),
        ("s._domainkey.", [KEY], "tag=value"),
        ("_dmarc.", ["v=DMARC1; p=none", "v=DMARC1; p=reject"], "several DMARC"),
        ("_dmarc.", ["v=DMARC1 p=none"], "semicolon"),
        ("_dmarc.", ["v=DMARC1; p=rejected"], "use none or"),
        ("_dmarc.", ["v=DMARC1;"], "no policy"),
        ("_dmarc.", ["v=DMARC1; p=none; rua=a@example.org"], "mailto:"),
    ],
)
def test_mistake_in_a_mail_record(api: Api, prefix: str, texts: list[str], expected: str) -> None:
    (warning,) = put(api, prefix, "TXT", *texts, query="?dry_run=true")
    assert expected in warning
    assert put(api, prefix, "TXT", *texts) == [warning]
    assert warning in checked(api)
    assert put(api, "", "A", "192.0.2.1") == []


@pytest.mark.parametrize(
    ("prefix", "text"),
    [
        ("", "v=spf1 include:%{i}._ip.%{h}._ehlo.%{d}._spf.vali.email exists:%{ir}.%{v}.%{d} ~all"),
        (
            "",
            "V=SPF1 +a/24//64  MX:a.example./28 ?ptr ip4:192.0.2.7/24 ip6:2001:db8::/32 -all exp=e.%{d} ra=x ",
        ),
        ("", "v=spf1 redirect=_spf.google.com"),
        ("", "spf2.0/pra include:a.example ?all"),
        ("*._domainkey.", "v=DKIM1; p="),
        ("s._domainkey.", f"k=rsa; t=s; n=a note; p={KEY[:99]} {KEY[99:]};"),
        ("s._domainkey.", f"v=DKIM1; k=ed25519; p={'A' * 43}="),
        ("_adsp._domainkey.", "dkim=all"),
        ("_domainkey.", "t=y; o=~;"),
        ("_dmarc.", "v=DMARC1;p=Reject; pct=100; fo=0:1; rua=mailto:a@a.example!10m, mailto:b@b.example;"),
        ("*._report._dmarc.", "v=DMARC1"),
    ],
)
def test_valid_mail_record(api: Api, prefix: str, text: str) -> None:
    assert put(api, prefix, "TXT", text) == []


@pytest.mark.parametrize("newline", ["\n", " ", ""])
def test_key_of_opendkim_is_read_whole_or_refused(api: Api, newline: str) -> None:
    expected = rdata_from_input(TXT, STRINGS.replace("\n", ""), ZONE)
    for text in (OPENDKIM, OPENDKIM[OPENDKIM.index("(") :], f"({STRINGS})"):
        assert rdata_from_input(TXT, text.replace("\n", newline), ZONE) == expected
    for text in (f"( {STRINGS}", f"{STRINGS} )"):
        with pytest.raises(BadRdata):
            rdata_from_input(TXT, text.replace("\n", newline), ZONE)
    assert put(api, "mail._domainkey.", "TXT", OPENDKIM.replace("\n", newline)) == []


def test_target_of_an_mx_goes_and_becomes_an_alias(api: Api) -> None:
    api.cluster.do(PutZone(from_text("example.net"), SETTINGS))
    api.put("/v1/zones/example.net/rrsets/example.net/MX", json={"rdatas": ["10 mail.example.org."]})
    assert put(api, "mail.", "A", "192.0.2.1") + put(api, "shop.", "MX", "10 mail") == []
    deleted = api.call("DELETE", f"{PATH}/rrsets/mail.example.org/A")
    assert "shop.example.org MX: mail.example.org. has no address" in deleted.headers["Qdns-Warning"]
    text = "mail.example.org. is an alias (RFC 2181 section 10.3)"
    warnings = [f"shop.example.org MX: {text}", f"example.net MX: {text}"]
    assert put(api, "mail.", "CNAME", "www", query="?dry_run=true") == warnings
    assert put(api, "mail.", "CNAME", "www") == warnings
    assert warnings[:1] == put(api, "shop.", "MX", "20 mail")
    assert warnings[1] in checked(api, "example.net")
    assert f"Error: {text}" in api.get("/zones/example.org").text
    assert "The zone check found" in api.get("/zones/example.org?q=nothing").text


def test_cost_is_limited(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(check.SpotCheck, "check_references")
    assert put(api, "a.", "A", "192.0.2.1") == []
    monkeypatch.setattr(check, "SPOT_STEPS_MAX", 1)
    (warning,) = put(api, "a.", "MX", "1 b", "2 c")
    assert "too large to check" in warning


@pytest.mark.parametrize(
    ("rdatas", "expected"),
    [
        (["10 192.0.2.25"], "must be a host name"),
        (["0 .", "10 mail.example.net."], "the only MX record"),
        (["10 mial.example.net."], "has no address in the zone example.net"),
        (["0 ."], None),
        (["1 mail.example.net.", "2 a.pool.example.net.", "3 a.sub.example.net.", "4 1.2.3.4.example."], None),
    ],
)
def test_target_of_an_mx_outside_the_zone(api: Api, rdatas: list[str], expected: str | None) -> None:
    api.cluster.do(PutZone(from_text("example.net"), SETTINGS))
    for label, type_, rdata in (
        ("mail", "A", "192.0.2.1"),
        ("*.pool", "A", "192.0.2.1"),
        ("sub", "NS", "a.example."),
    ):
        api.put(
            f"/v1/zones/example.net/rrsets/{label}.example.net/{type_}", json={"rdatas": [rdata]}
        ).raise_for_status()
    warnings = put(api, "", "MX", *rdatas)
    if expected is None:
        assert warnings == []
    else:
        (warning,) = warnings
        assert expected in warning
        assert warning in checked(api)


@pytest.mark.parametrize("is_answered", [False, True])
def test_write_says_if_dns_lacks_it(api: Api, monkeypatch: pytest.MonkeyPatch, is_answered: bool) -> None:
    monkeypatch.setattr("node.api.dispatch.WRITE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(api.context.cluster, "wait_applied", AsyncMock(return_value=is_answered))
    response = api.put("/v1/zones/example.org/rrsets/new.example.org/A", json={"rdatas": ["192.0.2.9"]})
    assert response.status_code == 200
    assert ("still gives the old answers" in response.headers.get("Qdns-Warning", "")) != is_answered


@pytest.mark.parametrize(
    ("prefix", "type_", "rdata", "expected"),
    [
        ("_sip._tls.@.", "SRV", "1 1 443 sip.example.net.", "has the label @"),
        ("help.", "CNAME", "www.@", "has the label @"),
        ("help.", "CNAME", "https://desk.example.net/", "looks like a URL"),
        ("help.", "CNAME", "192.0.2.1/desk", "looks like a URL"),
        ("help.", "MX", "10 mail.example.net/", "looks like a URL"),
        ("help.", "NS", "ns.example.net/", "looks like a URL"),
    ],
)
def test_misspelled_name_is_a_warning(api: Api, prefix: str, type_: str, rdata: str, expected: str) -> None:
    (warning,) = put(api, prefix, type_, rdata)
    assert expected in warning
    assert expected in " ".join(checked(api))
