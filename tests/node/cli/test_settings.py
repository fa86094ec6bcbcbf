"""The commands for the settings of the cluster."""

from pathlib import Path
from typing import Any


def test_commands(run_commands: Any, cluster: Any, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("s3cret")
    results = run_commands(
        "settings set --also-notify 192.0.2.1 --also-notify 192.0.2.2",
        f"oidc set --issuer https://id.test --client-id a --client-secret-file {tmp_path}/secret --role groups=x:read",
        "oidc set --user-claim email",
        "settings show",
        "oidc show",
        "oidc delete --yes",
    )
    assert not [result.err for result in results if result.code]
    shown = "".join(result.out for result in results[3:])
    for text in ("192.0.2.2:53", "groups=x: read", "email"):
        assert text in shown
    assert not cluster.state.oidc
    assert not cluster.state.oidc_secret
