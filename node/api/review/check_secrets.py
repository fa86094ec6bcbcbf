"""The harm ``secret_in_check``: the headers of a check are replicated and backed up in clear text."""

from collections.abc import Iterator

from node.api.review.outcome import Intent, Outcome
from node.health.check import is_secret_header
from node.health.service import Service
from node.state.model.command import DeleteService, PutService
from node.zone.name import Name, format_name


def adds_secret(intent: Intent) -> bool:
    """Return whether a check gets a new header that usually holds a secret."""
    return any(_iter_new_secrets(intent))


def iter_secret_warnings(outcome: Outcome) -> Iterator[str]:
    """Warn of each new header of a check that usually holds a secret."""
    for fqdn, header in _iter_new_secrets(outcome.intent):
        yield (
            f"{format_name(fqdn)}: the header {header} is stored in clear text, also in backups and on replicas; "
            "put the secret into [checks.credentials.NAME] on each node, and name that with --credentials"
        )


def _iter_new_secrets(intent: Intent) -> Iterator[tuple[Name, str]]:
    """Yield the service and the header of each new secret.

    A renewed one is no new risk. Neither is that of a renamed service, or one that an undo or a restore takes from the
    audit log or a backup.
    """
    if intent.request.brings_data_back:
        return
    services = intent.before.services
    renamed: set[str] = set()
    for step in intent.steps:
        if isinstance(step, DeleteService) and step.fqdn in services:
            renamed.update(value for _, value in _iter_secrets(services[step.fqdn].service))

    for service in (step.service for step in intent.steps if isinstance(step, PutService)):
        old = services.get(service.fqdn)
        known = {name.lower() for name, _ in _iter_secrets(old.service)} if old else set()
        for name, value in _iter_secrets(service):
            if name.lower() not in known and value not in renamed:
                known.add(name.lower())  # several parts of a check may have it
                yield service.fqdn, name


def _iter_secrets(service: Service) -> Iterator[tuple[str, str]]:
    headers = (header for check in service.check.single_checks for header in check.headers)
    return ((name, value) for name, value in headers if value and is_secret_header(name))
