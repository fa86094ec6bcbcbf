"""The state of one endpoint's probes."""

from dataclasses import replace

import pytest

from node.probe.endpoint_probe import EndpointProbe, Schedule, config_of
from node.probe.voter import health_vote
from tests.support.probe.virtual_time import REFUSED, service


@pytest.mark.parametrize(("now_s", "is_due"), [(9.0, False), (10.0, True), (11.0, True)])
def test_failed_endpoint_is_due_only_from_the_time_of_its_next_probe(now_s: float, is_due: bool) -> None:
    """The prober keeps an outdated down vote only while the next probe is late."""
    www = service("www", "192.0.2.1", fall=1)
    probe = EndpointProbe.of(www.fqdn, www.endpoints[0], config_of(www))
    probe.last = REFUSED
    probe.count_result(REFUSED, 0.0)
    Schedule().put(probe, 10.0)
    assert probe.is_down_and_due(now_s) == is_due


@pytest.mark.parametrize(("format_", "is_foreign"), [(4, False), (5, True)])
def test_foreign_certificate_is_reported_although_the_evidence_has_just_changed(format_, is_foreign) -> None:
    www = service("www", "192.0.2.1", fall=1)
    probe = EndpointProbe.of(www.fqdn, www.endpoints[0], config_of(www))
    probe.count_result(REFUSED, 0.0)
    probe.count_result(replace(REFUSED, evidence="connection reset"), 1.0)
    probe.count_result(replace(REFUSED, evidence="certificate is self-signed", is_foreign=True), 2.0)
    assert health_vote(probe, format_).is_foreign is is_foreign
