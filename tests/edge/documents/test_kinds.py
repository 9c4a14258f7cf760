"""The table of kinds holds what judging needs: its order."""

import pytest

from edge import trust
from edge.documents import kinds
from tests.support import builders as a

N1 = a.Device("n1")
ONE_OF_EACH = (
    a.integration(),
    a.beacon(),
    a.plan(N1, slots=(a.plan_slot("web/web.1", N1),)),
    a.assignment(N1),
    a.secret("web/token", N1),
    a.control(),
    a.deployment(),
    a.maintenance(),
    a.site_settings(),
    a.voters(N1),
    a.node(N1),
    a.member(N1),
    a.voucher(),
    a.revocation(),
    a.trusted(),
)


@pytest.mark.parametrize("now", [a.NOW, None], ids=["received", "read from disk"])
def test_in_this_order_each_document_finds_what_it_is_judged_by(now):
    """A device starts from its disk so, and a hub gets back what it lost."""
    by_stream = {each.stream: each for each in ONE_OF_EACH}
    ordered = kinds.in_verification_order(by_stream)
    assert [each.partition("/")[0] for each in ordered] == list(kinds.STORED_KINDS)
    ledger = a.empty_ledger()
    for stream in ordered:
        verdict = trust.judge(a.signed(by_stream[stream]), ledger, now)
        assert isinstance(verdict, trust.Accepted), verdict
        ledger.record(verdict)


def test_streams_begin_with_the_word_of_their_kind():
    """The name of a device's file is made from it, and read again."""
    for each in ONE_OF_EACH:
        assert type(each) in kinds.STORED_KINDS[each.stream.partition("/")[0]].types


def test_of_what_is_said_once_a_hub_keeps_the_newest():
    """A request for a certificate shows who asked."""
    assert kinds.versions_to_keep("certificate/n1") == 1
