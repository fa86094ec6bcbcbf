"""What the settings of a service mean as an operator writes them, and which of them are refused."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.health.check import NO_CHECK, Check
from node.health.combinations import adapt_priorities
from node.health.fail_open import FailOpen
from node.health.service import Endpoint, HostName, Service, ServiceDefaults, mirrored_host, redefined_endpoints
from node.util.fields import keys_of, to_data
from node.util.validation import DocumentErrors, read
from tests.node.config.helpers import MINIMAL, accepted, errors_of

DEFAULT_LINES = {"healthcheck": '"tcp://{}:80"', "endpoints": '["192.0.2.1", "192.0.2.2"]'}
PING = "{icmp = true}"
TWO_PINGS = f"parts = [{PING}, {PING}]"
CNAME = 'answer = "cname"\n'
HTTP = 'url = "http://{}/"'


def write_file(settings: str) -> str:
    defaults = [f"{key} = {value}" for key, value in DEFAULT_LINES.items() if f"{key} = " not in settings]
    return MINIMAL + "\n".join(["[[services]]", 'fqdn = "www.example.com"', *defaults, settings])


def read_service(settings: str = "") -> Service:
    (service,) = accepted(write_file(settings)).services
    return service


def check(options: str) -> str:
    return f"healthcheck = {{{options}}}"


def endpoint(options: str) -> str:
    return f'endpoints = [{{address = "192.0.2.1", {options}}}]'


@pytest.mark.parametrize(
    ("written", "field", "expected"),
    [
        (f'{TWO_PINGS}, min_passing = "all"', "min_passing", 0),
        (f'{TWO_PINGS}, min_passing = "any"', "min_passing", 1),
        (f'{HTTP}, expect_status = ["200-299", 301]', "expect_status", ((200, 299), (301, 301))),
        ('url = "http://{}/", host = "{}"', "host", "{}"),
        ('url = "none"', "kind", "none"),
        ('url = "push://2m"', "lease_s", 120),
        ('url = "grpcs://{}:1/shop.Cart"', "grpc_service", "shop.Cart"),
    ],
)
def test_check_keeps_its_meaning_in_an_export(written: str, field: str, expected: object) -> None:
    first = read_service(check(written)).check
    assert getattr(first, field) == expected
    assert read(Check, to_data(first), DocumentErrors()) == first


@pytest.mark.parametrize("fail_open", [FailOpen(2, "endpoints"), FailOpen(2, "percent")])
def test_fail_open_keeps_its_unit_in_an_export(fail_open: FailOpen) -> None:
    service = replace(read_service(), fail_open=fail_open)
    assert read(Service, to_data(service), DocumentErrors()) == service


def test_short_forms() -> None:
    service = read_service('healthcheck = "none"\nendpoints = ["LocalHost"]')
    assert service.check == NO_CHECK
    assert service.endpoints == (Endpoint(HostName("localhost")),)


def test_probes_go_to_the_probe_address_or_else_to_the_endpoint() -> None:
    service = read_service('endpoints = ["192.0.2.1", {address = "192.0.2.2", probe_address = "2001:DB8::9"}]')
    assert [endpoint.target for endpoint in service.endpoints] == ["192.0.2.1", "2001:db8::9"]


@pytest.mark.parametrize(("text", "timeout_s"), [("auto", None), ("1500ms", 1.5)])
def test_timeout(text: str, timeout_s: float | None) -> None:
    assert read_service(f'timeout = "{text}"').timeout_s == timeout_s


def test_flap_limit_in_an_option_or_a_form() -> None:
    field = keys_of(Service)["flap_limit"]
    assert field.read_typed("6/10m/5m") == {"changes": 6, "per": "10m", "hold": "5m"}
    assert field.read_typed("off") is False
    with pytest.raises(ValueError, match="is not a flap limit"):
        field.read_typed("6/10m")


def test_null_gives_the_default_of_the_cluster() -> None:
    assert ServiceDefaults(ttl=77).fill({"ttl": None})["ttl"] == 77


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ('endpoints = ["lb.example.net"]', "lb.example.net"),
        ('endpoints = ["lb.example.net"]\nmax_answers = 1', None),
        ('endpoints = ["lb.example.net"]\nfallback = ["192.0.2.1"]', None),
    ],
)
def test_only_a_bare_service_passes_on_the_answers_of_its_host_name(
    settings: str, expected: str | None
) -> None:
    service = read_service(f'healthcheck = "none"\n{settings}')
    assert mirrored_host(service) == expected
    assert mirrored_host(replace(service, endpoints=())) is None


@pytest.mark.parametrize(
    "settings",
    [
        'recheck = "500ms"',
        'family = "ipv4"\nendpoints = ["lb.example.net"]',
        CNAME + 'endpoints = ["a.example.net", {address = "b.example.net", weight = 2}]',
        'mode = "active-standby"\nselection = "weighted"\nendpoints = ["lb.example.net"]',
        'max_answers = 2\nprefer = "site"\nendpoints = ["192.0.2.1", {address = "192.0.2.2", priority = 2}]',
        check('url = "grpcs://{}:1", verify = false'),
        check("parts = [{icmp = true, must_pass = true}, {icmp = true, observe_only = true}], min_passing = 1"),
        check(f'{HTTP}, method = "HEAD"'),
        check(f'{HTTP}, method = "POST", headers = {{Content-Length = "0"}}'),
        check(f'{HTTP}, host = "a.test"'),
        check(f'{HTTP}, headers = {{Host = "a.test"}}'),
        check('url = "https://{}/", host = "a.test", headers = {Host = "b.test"}'),
        check('url = "https://{}/", verify = false, follow_redirects = false'),
    ],
)
def test_settings_with_an_effect_are_accepted(settings: str) -> None:
    assert errors_of(write_file(settings)) == []


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        (check(f'{HTTP}, expect_status = ["2xx"]'), "is not an HTTP status"),
        (check(f'{HTTP}, method = "head"'), "in capital letters"),
        (check(f"{TWO_PINGS}, min_passing = 0"), "a number from 1 to 8"),
        (check(f'{HTTP}, expect_body = "(hidden)"'), "stands for a secret"),
        (check('url = "http://{}/(hidden)"'), "stands for a secret"),
        (check('tcp = "udp://{}:53"'), "is a check of kind udp"),
        (check('url = "{}:80"'), "is not a supported check scheme"),
        (check('url = "http://{}/\\n"'), "this is not a check"),
        (check('url = "http://{}/{}"'), "must be the entire host"),
        (check('url = "exec://queue:80"'), "does not name a command"),
        (check('url = "exec://queue/long"'), "does not name a command"),
        (check('url = "push://60"'), "does not say how long"),
        (check('url = "push://60s:80"'), "does not say how long"),
        (check('url = "push://60s/path"'), "does not say how long"),
        (check('url = "push://25h"'), "between 1 second and 1 day"),
        (check(f'parts = [{PING}, "none"]'), "none cannot be a part"),
        (check(f'parts = [{PING}, "push://60s"]'), "heartbeats cannot be part"),
        ('healthcheck = "none"\nrise = 5', "rise has no effect without a check"),
        ('healthcheck = "none"\n' + endpoint('probe_address = "192.0.2.9"'), "has no check"),
        ('healthcheck = "push://60s"\n' + endpoint('probe_address = "192.0.2.9"'), "sends heartbeats"),
        (CNAME + 'endpoints = ["a.example.net"]\nfallback = ["b.example.net", "c.example.net"]', "one name"),
        ("flap_limit = true", "must be false or a table"),
    ],
)
def test_refused_settings(settings: str, message: str) -> None:
    ((_, _, error),) = errors_of(write_file(settings))
    assert message in error


@pytest.mark.parametrize(
    ("old_mode", "old_priorities", "changes", "priorities"),
    [
        ("active-standby", [1, 1], {"ttl": 9}, [1, 1]),
        ("active-standby", [2, 1], {"mode": "active-active"}, [3, 1]),
        ("active-standby", [2, 1], {"mode": "active-active", "max_answers": 1}, [2, 1]),
        ("active-active", [2, 1], {"mode": "active-standby"}, [2, 1]),
    ],
)
def test_priorities_stay_if_they_were_edited_or_still_count(
    old_mode: str, old_priorities: list[int], changes: dict[str, Any], priorities: list[int]
) -> None:
    def with_priorities(service: Service, numbers: list[int]) -> Service:
        pairs = zip(service.endpoints, numbers, strict=True)
        return replace(
            service, endpoints=tuple(replace(endpoint, priority=number) for endpoint, number in pairs)
        )

    old = with_priorities(replace(read_service(), mode=old_mode), old_priorities)
    new = adapt_priorities(with_priorities(replace(old, **changes), priorities), old)
    assert [endpoint.priority for endpoint in new.endpoints] == priorities


@pytest.mark.parametrize(
    ("settings", "count"), [("ttl = 9", 0), ('healthcheck = "tcp://{}:22"', 2), ('interval = "9s"', 2)]
)
def test_changed_probes_need_the_rights_for_all_endpoints(settings: str, count: int) -> None:
    assert len(redefined_endpoints(read_service(), read_service(settings))) == count
