"""Input that is not understood is never a success."""

from pathlib import Path

import pytest

from tests.support.cli.results import RunCommands
from tests.support.import_sources import HEAD, UNSUPPORTED_FILES, write

FULL_STRING = "k" * 255


@pytest.mark.parametrize(
    ("files", "told"),
    [
        ({"a.test.zone": f"{HEAD}@ TXT v=spf1 mx ~all\n"}, "put the text in quotes"),
        ({"a.test.zone": f"{HEAD}_dmarc TXT v=DMARC1; p=reject\n"}, "put the text in quotes"),
        ({"a.test.zone": f"{HEAD}www 60/10 DYNA multifo!web\n"}, "DYNA multifo!web"),
        ({"a.test.zone": f"{HEAD}ftp CNAME www.@Z\n"}, "only gdnsd reads @Z"),
        ({"a.test.export.txt": HEAD}, "is a guess"),
        ({"a.test.zone": HEAD, "Corefile": "a.test {\n}\n"}, "Corefile: its format is unknown"),
        ({"a.test.zone": HEAD, "more/b.csv": "www,A,192.0.2.1\n"}, "b.csv: its format is unknown"),
    ],
)
def test_doubt_is_a_loss(run_commands: RunCommands, files: dict[str, str], told: str) -> None:
    write({f"zones/{name}": text for name, text in files.items()})
    refused, accepted = run_commands("import zones --yes", "import zones --yes --accept-loss")
    assert refused.code == 3
    assert accepted.code == 0
    assert told in refused.out


@pytest.mark.parametrize(
    ("name", "text", "told"),
    [
        ("zones/a.test_dns_data.txt", HEAD, "--zone"),
        ("zones/a.test.csv", "www,A,192.0.2.1\n", "its format is unknown"),
    ],
)
def test_file_is_refused(run_commands: RunCommands, name: str, text: str, told: str) -> None:
    write({name: text})
    for done in run_commands(*(f"import {path} --yes --accept-loss" for path in (name, Path(name).parent))):
        assert done.code == 3
        assert told in done.out


@pytest.mark.parametrize("name", UNSUPPORTED_FILES)
def test_unsupported_format_is_refused_with_advice(run_commands: RunCommands, name: str) -> None:
    content, advice = UNSUPPORTED_FILES[name]
    write({"old/zones/b.test.zone": HEAD})
    Path("old/zones", name).write_bytes(content)
    Path("old/other").mkdir()
    Path("old/other", name).write_bytes(content)
    sources = (f"old/zones/{name} --zone a.test", "old/zones", "old")
    for done in run_commands(*(f"import {source} --yes --accept-loss" for source in sources)):
        assert done.code == 3, done
        assert advice in done.out, done


def test_zone_import_does_not_guess(run_commands: RunCommands) -> None:
    write({"a.test.zone": f"{HEAD}@ TXT v=spf1 ~all\n", "a.test.copy": HEAD})
    unquoted, unnamed = run_commands("zone import a.test.zone --yes", "zone import a.test.copy --yes")
    assert unquoted.code == 3
    assert unnamed.code == 2


def test_notes_have_real_names(run_commands: RunCommands) -> None:
    write({"a.test.zone": f"{HEAD}@ MX 10 mail.example.net\n@ TXT word ; not @Z\n"})
    (done,) = run_commands("import a.test.zone --yes")
    assert done.code == 0
    assert "probably mail.example.net" in done.out
    assert "taken from the name of its file" in done.out


@pytest.mark.parametrize(
    ("text", "code"),
    [
        pytest.param(f'"{FULL_STRING}" rest\\;', 0, id="cPanel"),
        pytest.param(f'"{FULL_STRING}" {FULL_STRING} rest', 0, id="three strings"),
        pytest.param(f'"{FULL_STRING[2:]}é" rest', 0, id="full in bytes"),
        pytest.param(f'"{FULL_STRING[2:]}\\;" rest', 3, id="full only in characters"),
        pytest.param(f'"{FULL_STRING}k" rest', 3, id="too long"),
        pytest.param(f'"{FULL_STRING}" two words', 3, id="blank"),
        pytest.param(f'"{FULL_STRING}" rest; t=s', 3, id="semicolon"),
        pytest.param(f'( "{FULL_STRING}" {FULL_STRING}; t=s\n rest )', 3, id="semicolon in the middle"),
    ],
)
def test_quotes_may_be_missing_only_after_full_strings(run_commands: RunCommands, text: str, code: int) -> None:
    write({"a.test.db": f"{HEAD}key TXT {text}\n"})
    for done in run_commands("import a.test.db --yes", "zone import a.test.db --yes"):
        assert done.code == code, done


@pytest.mark.parametrize("command", ["import", "zone import"])
def test_file_name_of_windows_is_trusted(run_commands: RunCommands, command: str) -> None:
    write({"a.test.dns": HEAD})
    (done,) = run_commands(f"{command} a.test.dns --yes")
    assert done.code == 0, done


@pytest.mark.parametrize(("name", "root"), [("CACHE.dns", "."), ("cache.dns", "@"), ("samples/CACHE.DNS", ".")])
def test_root_hints_of_windows_are_ignored(run_commands: RunCommands, name: str, root: str) -> None:
    hints = f"{root} NS a.root-servers.net.\r\na.root-servers.net. A 192.0.2.4\r\n"
    write({"zones/a.test.zone": HEAD, f"zones/{name}": hints})
    (done,) = run_commands("import zones --yes")
    assert done.code == 0, done


@pytest.mark.parametrize("command", ["import", "zone import"])
def test_misspelled_names_are_imported_with_a_warning(run_commands: RunCommands, command: str) -> None:
    write({"a.test.zone": f"{HEAD}_sip.@ TXT x\nhelp CNAME https://desk.example.net/\n"})
    (done,) = run_commands(f"{command} a.test.zone --yes")
    assert done.code == 0
    assert "has the label @" in done.out
    assert "looks like a URL" in done.out
