"""Which names a zone denies."""

from node.zone.name import to_text
from tests.support.dns.zones import ask, zone


def test_a_hosted_child_that_is_not_delegated_has_no_ds_but_a_name() -> None:
    """NXDOMAIN would deny all names below it, too (RFC 8020); a signed parent zone can prove nothing else."""
    above = zone("example.", "")
    child = zone("child.example.", "")
    found = ask({above.name: above, child.name: child}, "child.example. DS")
    assert found.kind.value == ("nodata", 0)
    assert [to_text(rrset.name) for rrset in found.authority] == ["example."]
    signed = zone("example.", "@ NSEC a.example. SOA NS NSEC\na NSEC example. TXT NSEC\n")
    assert ask({signed.name: signed, child.name: child}, "child.example. DS").kind.value[0] == "nxdomain"
    assert ask({above.name: above}, "child.example. DS").kind.value[0] == "nxdomain"
