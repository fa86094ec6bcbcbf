"""The dashboard reads the single files that ``qdns import`` does."""

import base64
import contextlib
import hashlib
import os
import sqlite3
import subprocess
import sys
from pathlib import Path

import pytest

from node.api.http.problem_details import Problem
from node.dashboard import zone_import
from node.imports.uploads import UploadedFile
from node.migrate import import_preview, upload
from node.migrate.sources import exports, route53
from node.state.apply.tokens import TOKEN
from node.state.model.command_types import ApiToken
from node.state.name_servers import zone_name_servers
from node.util.capacity import Holder
from node.util.processor_time import TimeAccount
from node.zone.name import from_text
from node.zone.rrset import A
from tests.support.api.fake_cluster import Api
from tests.support.api.forms import fields, send
from tests.support.api.previews import commit
from tests.support.import_sources import CLOUDFLARE_EXPORT, HEAD, UNSUPPORTED_FILES, listing, record_set

APEX = from_text("new.test")
WWW = from_text("www.new.test")
FORM = {"name": "new.test", "new_nameservers": "ns1.example.net"}


TABLES = """CREATE TABLE domains (id INTEGER, name TEXT, master TEXT, type TEXT);
CREATE TABLE records (id INTEGER, domain_id INTEGER, name TEXT, type TEXT, content TEXT, ttl INTEGER, prio INTEGER);
INSERT INTO domains VALUES (1, 'new.test', NULL, 'NATIVE');
INSERT INTO records VALUES (1, 1, 'new.test', 'SOA', 'ns1.example.net h.new.test 1 3600 600 604800 60', 60, 0);
INSERT INTO records VALUES (2, 1, 'www.new.test', 'A', '192.0.2.1', 60, 0);
"""


def encode_binary(content: bytes | bytearray) -> str:
    return "data:application/octet-stream;base64," + base64.b64encode(content).decode()


def database() -> str:
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(TABLES)
        content = bytearray(connection.serialize())
    content[18:20] = 2, 2  # in WAL mode, SQLite creates and locks further files
    return encode_binary(content)


FILES = {
    "sqlite": database(),
    "cloudflare": "www.new.test. 1 IN A 192.0.2.1 ; cf_tags=cf-proxied:false",
}


@pytest.mark.parametrize("kind", FILES)
def test_format(api: Api, kind: str) -> None:
    assert send(api, "/new-zone", **FORM, file=FILES[kind], step="commit").status_code == 303
    assert api.cluster.state.zones[APEX].get(WWW, A).rdatas == (bytes((192, 0, 2, 1)),)


def test_export_gets_default_name_servers(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    servers = (from_text("ns1.example.net"),)
    monkeypatch.setattr("node.api.context.default_name_servers", lambda *_: servers)
    commit(api, "/new-zone", "name servers will be ns1.example.net", name="new.test", file=CLOUDFLARE_EXPORT)
    assert zone_name_servers(api.cluster.state, APEX) == servers


def test_export_is_not_taken_for_a_zone_file_by_the_api(api: Api) -> None:
    response = api.call("PUT", "/v1/zones/new.test/file", content=CLOUDFLARE_EXPORT.encode())
    assert "is a Cloudflare export" in response.text


def test_weights_become_a_service(api: Api) -> None:
    sets = [record_set("www.new.test.", "A", f"192.0.2.{n}", SetIdentifier=str(n), Weight=n) for n in (1, 2)]
    commit(api, "/new-zone", "www.new.test", **FORM, file=listing(*sets).replace("example.org", "new.test"))
    assert WWW in api.cluster.state.services


@pytest.mark.parametrize(
    ("file", "told"),
    [
        ("www,A,192.0.2.1", "format is unknown"),
        ('include "/etc/passwd";', "needs further files"),
        (f"{HEAD}$INCLUDE /etc/passwd", "is outside of the uploaded file"),
        (f"{HEAD}@ TXT v=spf1 ~all", "accept the losses"),
    ],
    ids=["unknown", "configuration", "include", "loss"],
)
def test_refusal(api: Api, file: str, told: str) -> None:
    assert told in send(api, "/new-zone", **FORM, file=file, step="commit").text
    assert APEX not in api.cluster.state.zones


@pytest.mark.parametrize("name", UNSUPPORTED_FILES)
def test_unsupported_format(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    content, advice = UNSUPPORTED_FILES[name]
    monkeypatch.chdir(tmp_path)
    (error,) = upload.convert_upload(UploadedFile("a.test", content, (), 60, 0)).errors
    assert advice in error


def test_accepted_loss_is_in_preview(api: Api) -> None:
    commit(api, "/new-zone", "Loss: file, line 4", **FORM, file=f"{HEAD}@ A 1.2.3", accept_loss="on")
    assert APEX in api.cluster.state.zones


def test_reader_counts_against_the_quotas(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    """The records are invalid, which nobody finds out."""
    token = ApiToken("tenant", hashlib.sha256(b"secret").digest(), ("records:write zone=new.test",))
    api.cluster.do(TOKEN.put(token, force=True))
    headers = {"Authorization": "Bearer secret"}
    form = fields(api.get("/new-zone", headers=headers), **FORM, file=f"{HEAD}$GENERATE 1-10001 h$ A nonsense")
    charges: list[float] = []
    monkeypatch.setattr(TimeAccount, "charge", lambda _self, used_s: charges.append(used_s))
    before_s = os.times().children_user
    assert "the quota of tenant is 10,000" in api.call("POST", "/new-zone", data=form, headers=headers).text
    assert max(charges) >= os.times().children_user - before_s - 0.02


def test_clients_leave_a_reader_for_administrators() -> None:
    slot = zone_import._reader_slot
    with slot(Holder("a")), slot(Holder("b")):
        with pytest.raises(Problem), slot(Holder("c")):
            pass
        with slot(Holder("admin", is_admin=True)):
            pass


def test_notes_name_no_options() -> None:
    constants = [text for module in (import_preview, exports, route53) for text in vars(module).values()]
    advice = [text for text in constants if isinstance(text, str) and " --" in text and "aws " not in text]
    # The form names the zone, so that the readers never guess it.
    advice = [text for text in advice if "--zone" not in text]
    assert advice
    assert [text for text in map(upload.reword, advice) if " --" in text] == []


ESCAPES = """
import os, socket
from node.migrate.upload import restrict_process
restrict_process()
for attempt in (
    lambda: open("/etc/passwd"),
    lambda: open("../outside", "w"),
    lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM),
    lambda: socket.socket(socket.AF_UNIX),
    lambda: os.execv("/bin/true", ["true"]),
):
    try:
        attempt()
    except OSError:
        print("refused")
"""


def test_reader_is_confined(tmp_path: Path) -> None:
    assert subprocess.check_output([sys.executable, "-c", ESCAPES], cwd=tmp_path) == b"refused\n" * 5
