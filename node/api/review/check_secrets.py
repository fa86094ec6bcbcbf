"""The harm ``secret_in_check``: the headers of a check are replicated and backed up in clear text."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.health.service import Service
from node.state.model.command import DeleteService, PutService
from node.zone.name import Name, format_name


def adds_secret(intent: Intent) -> bool:
    """Return whether a check gets its first ``Authorization`` header."""
    return bool(_find_new_secrets(intent))


def iter_secret_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of the checks that get their first ``Authorization`` header."""
    for fqdn in _find_new_secrets(outcome.intent):
        yield (
            f"{format_name(fqdn)}: the header Authorization is stored in clear text, also in backups and on replicas; "
            "put the secret into [checks.credentials.NAME] on each node, and name that with --credentials"
        )


def _find_new_secrets(intent: Intent) -> list[Name]:
    """Return the services with a new secret. A renewed one is no new risk, and neither is that of a renamed service."""
    services = intent.before.services
    renamed: set[str] = set()
    for step in intent.steps:
        if isinstance(step, DeleteService) and step.fqdn in services:
            renamed |= _read_secrets(services[step.fqdn].service)

    fqdns = []
    for service in (step.service for step in intent.steps if isinstance(step, PutService)):
        old = services.get(service.fqdn)
        if _read_secrets(service) - renamed and not (old and _read_secrets(old.service)):
            fqdns.append(service.fqdn)
    return fqdns


def _read_secrets(service: Service) -> set[str]:
    headers = (header for check in service.check.single_checks for header in check.headers)
    return {value for name, value in headers if name.lower() == "authorization"}
