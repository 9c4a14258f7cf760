"""Every kind of document that an operator signs has a remedy after the operator's removal."""

from edge import documents
from edge.tools.ctl.fleet import countersigning, rejections
from edge.trust import operator_rules, succession
from tests.support import builders as a

N1 = a.Device("n1")
REMOVAL = a.signed(a.trusted(2, operators=(a.operator("next"),)))


def test_every_kind_has_a_remedy_that_matches_what_is_countersigned():
    for shape in operator_rules.RULES:
        has_remedy = documents.kind_of(shape) in rejections.REMEDY_BY_KIND
        assert has_remedy != issubclass(shape, succession.CountersignedDocument | documents.Secret)


def test_every_countersigned_kind_is_fetched_and_found():
    deletion = a.tombstone("promo")
    signed = (a.node(N1), a.voters(N1), a.site_settings(), a.maintenance(), a.deployment())
    ledger = a.ledger_of(
        (
            *a.enrolled(N1),
            *map(a.signed, (*signed, a.site_network(), a.site_stop(), a.control(), deletion)),
            a.signed(a.site_record()),
            REMOVAL,
        )
    )
    (lapsed,) = succession.lapsed_documents(ledger, a.NOW, [deletion]).values()
    expected = {e for e in operator_rules.RULES if issubclass(e, succession.CountersignedDocument)}
    assert set(map(type, lapsed)) == expected
    assert all(each.stream.startswith(countersigning.REVIEWED_PREFIXES) for each in lapsed)


def test_only_a_deletion_that_a_device_has_missed_counts_when_its_key_expires():
    deletions = (a.signed(a.tombstone(name)) for name in ("missed", "stored", "unlisted"))
    ledger = a.ledger_of((*a.enrolled(N1), *deletions))
    reported = [("n1", [("deployment/missed", 1), ("deployment/stored", 2), ("deployment/x", 1)])]
    assert not succession.missed_deletions(ledger, reported, a.NOW)
    expiry = a.operator().expires_at
    assert succession.missed_deletions(ledger, reported, expiry) == {"missed": ["n1"]}


def test_reports_are_not_read_unless_a_deletion_has_lapsed():
    with_anna = a.trusted(2, operators=(a.operator(), a.operator("anna")))
    ledger = a.ledger_of(
        (*a.enrolled(a.Device("n1")), *map(a.signed, (with_anna, a.trusted(3), a.tombstone())))
    )
    assert succession.has_lapsed_operator(ledger, a.NOW)
    reported = iter([("n1", [("deployment/web", 1)])])
    assert not succession.missed_deletions(ledger, reported, a.NOW)
    assert list(reported)
