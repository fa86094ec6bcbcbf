"""The commands for the settings of the cluster and the status page."""

from pathlib import Path
from typing import Any


def test_commands(run_commands: Any, cluster: Any, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("s3cret")
    results = run_commands(
        "settings set --also-notify 192.0.2.1 --also-notify 192.0.2.2",
        f"oidc set --issuer https://id.test --client-id a --client-secret-file {tmp_path}/secret --role groups=x:read",
        "oidc set --user-claim email",
        "status-page set --service Shop=www.example.org",
        "status-page set --title Acme",
        "incident create slow --title Slow --message Looking",
        "incident set slow --status resolved --message Fixed",
        *("settings show", "oidc show", "status-page show", "incident show slow", "incident list"),
        "oidc delete --yes",
    )
    assert not [result.err for result in results if result.code]
    shown = "".join(result.out for result in results[7:])
    for text in ("192.0.2.2:53", "groups=x: read", "email", "Shop=www.example.org", "Acme", "Looking", "Fixed"):
        assert text in shown
    assert not cluster.state.oidc
    assert not cluster.state.oidc_secret
