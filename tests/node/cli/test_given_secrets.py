"""No command prints a secret that it was given, whether it succeeds, fails or only tries."""

from pathlib import Path

import pytest

from tests.support.cli.results import Qdns, RunCommands

SECRET = "swordfish"
FILES = {
    "base64": f"{SECRET}abcdefghijklmnopqrstuvw".encode(),
    "clause": f'key "k" {{ algorithm hmac-sha256; secret "{SECRET}abc"; }};'.encode(),
    "url": f"https://hooks.example.net/{SECRET}".encode(),
    "damaged": f"{SECRET} é!\n{SECRET}".encode(),
    "binary": b"\xff" + SECRET.encode(),
}
SERVICE = "service create new.example.org 192.0.2.1 --check http://{}:80/"
COMMANDS_WITH_FILES = (
    "tsig create k --secret-file FILE",
    "push create p desec --zone example.org --secret-file FILE",
    "notify create w webhook --url-file FILE",
    "notify create w chat --url-file FILE",
    "notify create w webhook --url https://hooks.example.net/ --secret-file FILE",
    "notify create m mail --server mail.test --sender a@a.test --recipient a@a.test --user u --password-file FILE",
    "oidc set --issuer https://id.test --client-id a --role groups=x:read --client-secret-file FILE",
    "dnssec import example.org FILE",
)
COMMANDS_WITH_WORDS = (
    f"{SERVICE} --header X-Api-Key:{SECRET}",
    f"{SERVICE} --header X-Api-Key:{SECRET} --accept-loss",
    f"{SERVICE} --header X-Api-Key: {SECRET}!",
    f"{SERVICE} --header X-Api-Key={SECRET}:a",
    f"{SERVICE} --credentials me:{SECRET}",
    f"tsig create k {SECRET}",
    f"push create p desec {SECRET}",
    f"user create alice {SECRET} --scope read",
    f"user set alice --password {SECRET}",
    f"node add n9 --raft 192.0.2.9:7379 --url http://me:{SECRET}@192.0.2.9:7380",
)
MODES = ("", "-v", "-o json", "--dry-run", "--dry-run -o json")


def require_no_secret(run_commands: RunCommands, command: str) -> None:
    """Run a command twice, as the second run meets the object of the first."""
    for result in run_commands(command, command):
        assert SECRET not in result.out + result.err
        assert result.code != 1, result.err


@pytest.mark.parametrize("command", COMMANDS_WITH_FILES)
@pytest.mark.parametrize("content", FILES)
def test_secret_in_a_file(run_commands: RunCommands, tmp_path: Path, command: str, content: str) -> None:
    path = tmp_path / "given"
    path.write_bytes(FILES[content])
    for mode in MODES[::-1]:
        require_no_secret(run_commands, f"{command.replace('FILE', str(path))} {mode}")


@pytest.mark.parametrize("command", COMMANDS_WITH_WORDS)
@pytest.mark.parametrize("mode", MODES)
def test_secret_on_the_command_line(run_commands: RunCommands, command: str, mode: str) -> None:
    require_no_secret(run_commands, f"{command} {mode}")


@pytest.mark.parametrize("mode", ["", "-o json"])
def test_tsig_create_prints_only_a_secret_that_it_made(
    run_commands: RunCommands, tmp_path: Path, mode: str
) -> None:
    path = tmp_path / "given"
    path.write_bytes(FILES["base64"])
    made, given = run_commands(f"tsig create a {mode}", f"tsig create b --secret-file {path} {mode}")
    assert "secret" in made.out
    assert given.code == 0
    assert "secret" not in given.out


@pytest.mark.parametrize("command", ["status --api URL", "import URL --key given", "zone import --etcd URL"])
def test_password_in_a_url(qdns: Qdns, free_url: str, command: str) -> None:
    Path("given").write_text("key")
    result = qdns(*command.replace("URL", free_url.replace("//", f"//me:{SECRET}@")).split())
    assert result.code != 0
    assert SECRET not in result.out + result.err


@pytest.mark.parametrize("command", ["login ns1", "join ns1 -"])
def test_token_as_an_extra_argument(qdns: Qdns, command: str) -> None:
    result = qdns(*command.split(), SECRET)
    assert "too many arguments" in result.err
    assert SECRET not in result.out + result.err
