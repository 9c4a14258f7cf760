"""The table of stored document kinds and their verification order."""

import pytest

from edge import trust
from edge.documents import kinds
from edge.documents.base import SettingsDocument
from tests.support import builders as a
from tests.support import deploy_keys

N1 = a.Device("n1")
ONE_OF_EACH = (
    a.integration(),
    a.beacon(),
    a.plan(N1, slots=(a.plan_slot("web/web.1", N1),)),
    a.assignment(N1),
    a.upgrade(),
    a.secret("web/token", N1),
    a.control(),
    a.deployment(),
    a.site_stop(),
    a.maintenance(),
    a.site_settings(),
    a.site_network(),
    a.site_record(),
    a.voters(N1),
    a.node(N1),
    a.member(N1),
    a.voucher(),
    a.revocation(),
    deploy_keys.key_list(),
    a.trusted(),
)


@pytest.mark.parametrize("now", [a.NOW, None], ids=["received", "read from disk"])
def test_every_document_verifies_in_verification_order(now):
    """Devices load their disk in this order, and hubs recover lost documents in it."""
    by_stream = {each.stream: each for each in ONE_OF_EACH}
    ordered = kinds.in_verification_order(by_stream)
    assert [each.partition("/")[0] for each in ordered] == list(kinds.STORED_KINDS)
    ledger = a.empty_ledger()
    for stream in ordered:
        verdict = trust.judge(a.signed(by_stream[stream]), ledger, now)
        assert isinstance(verdict, trust.Accepted), verdict
        ledger.record(verdict)


def test_streams_start_with_their_kinds_prefix():
    for each in ONE_OF_EACH:
        assert type(each) in kinds.STORED_KINDS[each.stream.partition("/")[0]].types


def test_an_unlisted_kind_keeps_one_version():
    assert kinds.versions_to_keep("certificate/n1") == 1


def test_a_documents_name_is_the_one_under_which_its_recipients_get_it():
    subjects = {"fleet": "", "site": "home", "device": N1.id}
    for each in ONE_OF_EACH:
        recipients = kinds.find_kind(each.stream).recipients
        if recipients in subjects:
            assert each.stream in kinds.streams_for(recipients, subjects[recipients])


def test_settings_are_found_by_their_prefixes_and_can_be_signed_again():
    for each in ONE_OF_EACH:
        is_settings = isinstance(each, SettingsDocument)
        assert each.stream.startswith(kinds.SETTINGS_PREFIXES) == is_settings
        assert not is_settings or {"version", "issued_at"} <= set(each.__struct_fields__)
