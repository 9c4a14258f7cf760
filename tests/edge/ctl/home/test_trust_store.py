"""What this machine saw: nothing goes back, no number is used twice."""

import json

import pytest

from edge import sealing, trust
from edge.ctl.home import trust_store
from edge.documents import KeySet, Scope
from edge.errors import StoreError, TrustError
from edge.trust import Accepted, Known, Refused
from edge.trust.ledger import root_fingerprint
from tests.support import builders as a

ANCHOR = root_fingerprint(KeySet(keys=(a.ROOT.public,)))
N1 = a.Device("n1")


def load(path):
    """Return the memory in a folder."""
    return trust_store.load(path, a.FLEET, ANCHOR)


def seen(path, *envelopes, now=a.NOW):
    """Return a memory that took these, saved."""
    found = load(path)
    for each in envelopes:
        assert not isinstance(found.verify_and_record(each, now), Refused)
    found.save()
    return found


def test_an_empty_folder_knows_nothing(tmp_path):
    """The first number of a stream is 1."""
    found = load(tmp_path)
    assert found.ledger.trust is None
    assert found.next_version("deployment/web") == 1


def test_trust_comes_back_from_disk(tmp_path):
    """With its whole chain, judged again."""
    chain = [a.signed(a.trusted(1)), a.signed(a.trusted(2))]
    seen(tmp_path, *chain)
    again = load(tmp_path)
    assert again.ledger.trust == a.trusted(2)
    assert again.chain == chain


def test_an_older_document_is_refused_in_the_next_run(tmp_path):
    """A hub that was restored from a backup, or lies, is found out."""
    old, new = (a.signed(a.deployment("web", version)) for version in (1, 2))
    seen(tmp_path, a.signed(a.trusted()), new)
    verdict = load(tmp_path).verify_and_record(old, a.NOW)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "rolled-back"


def test_what_was_seen_is_known_and_read_again(tmp_path):
    """Only its digest was kept; the hub brings the bytes."""
    web = a.signed(a.deployment("web"))
    seen(tmp_path, a.signed(a.trusted()), web)
    again = load(tmp_path)
    assert isinstance(again.verify_and_record(web, a.NOW), Known)
    assert again.ledger.deployments["web"] == a.deployment("web")


def test_what_was_accepted_in_time_does_not_expire(tmp_path):
    """Two years later the operator's key has ended, its deployment has not."""
    web = a.signed(a.deployment("web"))
    seen(tmp_path, a.signed(a.trusted()), web)
    later = a.NOW + 2 * 365 * a.DAY
    assert isinstance(load(tmp_path).verify_and_record(web, later), Known)
    other = a.signed(a.deployment("api"))
    assert isinstance(load(tmp_path).verify_and_record(other, later), Refused)


def test_a_name_stays_with_its_first_device(tmp_path):
    """Another device of that name is refused in every later run."""
    base = (a.signed(a.trusted()), a.signed(a.voucher()))
    seen(tmp_path, *base, a.signed(a.member(N1)))
    again = load(tmp_path)
    again.verify_and_record(base[1], a.NOW)
    thief = a.Device("thief")
    stolen = a.member(thief, name="n1")
    keys = (a.JOIN, thief.sign)
    verdict = again.verify_and_record(a.signed(stolen, *keys), a.NOW)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "name-taken"


def test_a_number_that_was_signed_is_not_signed_again(tmp_path):
    """The hub may never have got it, or may hide it."""
    found = seen(tmp_path, a.signed(a.trusted()))
    found.reserve(a.deployment("web", 7))
    assert load(tmp_path).next_version("deployment/web") == 8


def test_the_next_number_follows_what_was_seen(tmp_path):
    """Another operator may have signed it."""
    found = seen(tmp_path, a.signed(a.trusted()), a.signed(a.deployment("web", 5)))
    assert found.next_version("deployment/web") == 6


def test_two_commands_at_once_forget_nothing(tmp_path):
    """The one that saves last keeps what the other saw."""
    seen(tmp_path, a.signed(a.trusted()))
    first, second = load(tmp_path), load(tmp_path)
    first.verify_and_record(a.signed(a.deployment("web", 3)), a.NOW)
    first.reserve(a.deployment("web", 4))
    second.verify_and_record(a.signed(a.deployment("api", 1)), a.NOW)
    second.save()
    again = load(tmp_path)
    assert again.next_version("deployment/web") == 5
    assert again.next_version("deployment/api") == 2


def test_a_hidden_stream_is_noticed(tmp_path):
    """The hub must not lose a deployment silently."""
    seen(tmp_path, a.signed(a.trusted()), a.signed(a.deployment("web")))
    again = load(tmp_path)
    assert again.missing_streams("deployment/") == ("deployment/web",)
    again.verify_and_record(a.signed(a.deployment("web")), a.NOW)
    assert again.missing_streams("deployment/") == ()


def test_a_member_is_remembered_from_when_it_was_first_seen(tmp_path):
    """Its token may close in between; that is judged by this time."""
    base = (a.signed(a.trusted()), a.signed(a.voucher()), a.signed(a.member(N1)))
    seen(tmp_path, *base)
    again = load(tmp_path)
    for each in base:
        again.verify_and_record(each, a.NOW + 5)
    assert again.first_seen == {N1.id: a.NOW}


def test_it_knows_what_is_not_on_disk_yet(tmp_path):
    """A command that only reads still remembers what it saw."""
    found = seen(tmp_path, a.signed(a.trusted()))
    web = a.signed(a.deployment("web"))
    assert found.is_saved
    found.verify_and_record(web, a.NOW)
    assert not found.is_saved
    found.save()
    found.verify_and_record(web, a.NOW)
    assert found.is_saved


@pytest.mark.parametrize("name", [trust_store.TRUST_FILE, trust_store.HEADS_FILE])
def test_a_damaged_file_is_said_to_be(tmp_path, name):
    """Beginning anew would believe an old hub."""
    seen(tmp_path, a.signed(a.trusted()))
    (tmp_path / name).write_bytes(b"{")
    with pytest.raises(StoreError, match="restore it from a backup"):
        load(tmp_path)


def test_an_older_trust_file_is_noticed(tmp_path):
    """Somebody restored half of the folder."""
    seen(tmp_path, a.signed(a.trusted(1)))
    old = (tmp_path / trust_store.TRUST_FILE).read_bytes()
    seen(tmp_path, a.signed(a.trusted(2)))
    (tmp_path / trust_store.TRUST_FILE).write_bytes(old)
    with pytest.raises(StoreError, match="older than what this machine saw"):
        load(tmp_path)


def test_trust_of_another_root_is_refused(tmp_path):
    """The anchor was pinned when the context was made."""
    stranger = sealing.SigningKey(b"s" * 32)
    document = a.trusted(root=KeySet(keys=(stranger.public,)))
    verdict = load(tmp_path).verify_and_record(a.signed(document, stranger), a.NOW)
    with pytest.raises(TrustError, match="cannot trust the hub's word"):
        trust_store.require_valid(verdict, "the hub's word")


def test_what_counts_passes_the_demand(tmp_path):
    """No error for what was accepted."""
    verdict = load(tmp_path).verify_and_record(a.signed(a.trusted()), a.NOW)
    assert isinstance(verdict, Accepted)
    trust_store.require_valid(verdict, "the hub's word")


def test_an_approval_that_was_replaced_is_remembered(tmp_path):
    """The hub shows the newest word on a device only, which may be a narrow one."""
    both = (a.operator(), a.operator("seven", scope=Scope(name="seven")))
    base = (a.signed(a.trusted(operators=both)), a.signed(a.voucher()), a.signed(a.member(N1)))
    seen(tmp_path, *base, a.signed(a.node(N1)))
    narrow = a.signed(a.node(N1, 2, scope="seven"), a.signing_key("seven"))
    seen(tmp_path, *base, narrow)
    again = load(tmp_path)
    for each in (*base[1:], narrow):
        again.verify_and_record(each, a.NOW)
    assert trust.approvers(again.ledger, N1.id) == {"", "seven"}


def test_two_commands_at_once_forget_no_approval(tmp_path):
    """Each writes what it saw on top of what the other wrote."""
    base = (a.signed(a.trusted()), a.signed(a.voucher()), a.signed(a.member(N1)))
    seen(tmp_path, *base)
    first, second = load(tmp_path), load(tmp_path)
    for found in (first, second):
        found.verify_and_record(base[1], a.NOW)
        found.verify_and_record(base[2], a.NOW)
    first.verify_and_record(a.signed(a.node(N1)), a.NOW)
    first.save()
    second.is_saved = False
    second.save()
    assert load(tmp_path).ledger.approvals.keys() == {N1.id}


def test_the_number_of_a_removed_operator_is_taken(tmp_path):
    """The hub holds it still, and what is set anew would be in conflict with it."""
    both = (a.operator(), a.operator("anna"))
    trusts = a.signed(a.trusted(1, operators=both)), a.signed(a.trusted(2))
    found = seen(tmp_path, *trusts)
    document = a.secret("till/card", N1, version=4)
    by_anna = a.signed(document, a.signing_key("anna"))
    assert isinstance(found.verify_and_record(by_anna, a.NOW), Refused)
    found.record_rejected(by_anna)
    assert found.next_version(document.stream) == 5
    found.record_rejected(a.signed(a.secret("till/card", N1, version=9), a.signing_key("eve")))
    assert found.next_version(document.stream) == 5


def test_memory_of_version_0_1_0_learns_who_approved(tmp_path):
    """It kept no approvals: they come with the documents it knows."""
    fleet = [a.signed(a.trusted()), *a.enrolled(N1)[1:], a.signed(a.node(N1))]
    seen(tmp_path, *fleet)
    path = tmp_path / trust_store.HEADS_FILE
    kept = json.loads(path.read_bytes())
    assert kept.pop("approvals")
    path.write_text(json.dumps(kept))
    again = load(tmp_path)
    assert isinstance([again.verify_and_record(each, a.NOW) for each in fleet][-1], Known)
    assert trust.approvers(again.ledger, N1.id) == {""}
    again.save()
    assert load(tmp_path).ledger.approvals.keys() == {N1.id}


def test_names_are_left_for_the_shell(tmp_path):
    """Those of today: what has ended and who was revoked are completed no more."""
    web, shop = (a.signed(a.deployment(name)) for name in ("web", "shop"))
    found = seen(tmp_path, *a.enrolled(N1), web, shop)
    found.save_completion_names()
    known = trust_store.load_completion_names(tmp_path)
    assert (known.nodes, known.deployments) == (("n1",), ("shop", "web"))
    again = load(tmp_path)
    again.verify_and_record(a.signed(a.tombstone("web", 2)), a.NOW)
    again.save_completion_names()
    assert trust_store.load_completion_names(tmp_path) == trust_store.CompletionNames(
        nodes=("n1",), deployments=("shop",)
    )
    (tmp_path / trust_store.NAMES_FILE).write_bytes(b"{")
    assert trust_store.load_completion_names(tmp_path) == trust_store.CompletionNames()
