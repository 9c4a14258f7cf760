"""A device's disk: read back by judging again, damaged parts set aside."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from edge.errors import StoreError
from node.desired.verification import DocumentVerifier
from node.device.store import StateStore
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")


def ledger():
    """Return an empty ledger of n1."""
    return a.empty_ledger(me=N1.id, counts_uses=False)


def filled(folder, *extra: bytes) -> StateStore:
    """Return a store that holds n1's enrolment and ``extra`` documents."""
    store, book = StateStore(folder), ledger()
    gate = DocumentVerifier(ledger=book)
    for each in (*a.enrolled(N1), *extra):
        verdict = a.trust.judge(each, book, a.NOW)
        book.record(verdict)
        store.save_documents([verdict], gate.ledger)
    return store


def test_what_was_kept_is_read_back(tmp_path):
    """After a restart the ledger is as it was."""
    filled(tmp_path, a.signed(a.node(N1)), a.signed(a.deployment()))
    book = ledger()
    StateStore(tmp_path).load(book)
    assert book.deployments["web"].version == 1
    assert book.nodes[N1.id].site == "home"


def test_a_deployment_after_its_predecessor_is_read_back(tmp_path):
    """Two revisions on disk: the newest is the head, the old one can still be read."""
    store = filled(tmp_path, a.signed(a.deployment()), a.signed(a.deployment("web", 2)))
    book = ledger()
    store.load(book)
    assert book.deployments["web"].version == 2
    assert store.deployment("web", 1) == a.deployment("web", 1)


def test_what_is_kept_can_be_handed_in_as_it_came(tmp_path):
    """A hub that was restored from an old backup asks; every revision, oldest first."""
    revisions = (a.signed(a.deployment()), a.signed(a.deployment("web", 2)))
    node = a.signed(a.node(N1))
    store = filled(tmp_path, node, *revisions)
    assert store.envelopes("deployment/web") == revisions
    assert store.envelopes(f"node/{N1.id}") == (node,)
    assert store.envelopes("deployment/we") == ()


def test_a_tombstone_survives_a_restart(tmp_path):
    """What was ended stays ended."""
    store = filled(tmp_path, a.signed(a.deployment()), a.signed(a.tombstone()))
    book = ledger()
    store.load(book)
    assert "web" not in book.deployments
    assert not store.damaged


def test_pruning_keeps_the_newest_and_what_runs(tmp_path):
    """An old revision goes when nothing runs it any more."""
    store = filled(tmp_path, a.signed(a.deployment()), a.signed(a.deployment("web", 2)))
    book = ledger()
    store.load(book)
    store.prune(book, [a.place("web/web.1", 1)])
    assert store.deployment("web", 1) is not None
    store.prune(book, [a.place("web/web.1", 2)])
    assert store.deployment("web", 1) is None
    assert store.deployment("web", 2) is not None


TOKEN = a.signed(a.secret("web/token", N1))
OTHER = a.signed(a.secret("other/token", N1))


def boxes(folder) -> list[str]:
    """Return the secrets whose boxes are on the disk, by full name."""
    found = sorted((folder / "documents").glob("secret+*"))
    return ["/".join(each.name.split("+")[1:3]) for each in found]


def test_boxes_go_with_their_deployment(tmp_path):
    """Whoever takes the device finds its key beside them; what may come later stays."""
    filled(tmp_path, TOKEN, OTHER, a.signed(a.deployment()))
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    store.prune(book, ())
    assert boxes(tmp_path) == ["other/token", "web/token"]
    end = a.trust.judge(a.signed(a.tombstone()), book, a.NOW)
    book.record(end)
    store.save_documents([end], book)
    store.prune(book, [a.place("web/web.1")])
    assert boxes(tmp_path) == ["other/token", "web/token"]  # it still runs
    store.prune(book, ())
    assert boxes(tmp_path) == ["other/token"]
    assert f"secret/web/token/{N1.id}" in store.missing
    assert not book.secrets["web/token"]


def test_boxes_that_a_power_cut_left_go_at_the_next_start(tmp_path):
    """The end was on disk, and nothing had been done about it."""
    filled(tmp_path, TOKEN, a.signed(a.deployment()), a.signed(a.tombstone()))
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    store.prune(book, ())
    assert boxes(tmp_path) == []


def test_no_older_box_comes_in_where_one_was_removed(tmp_path):
    """Its counter is on disk without it, also after the next start."""
    newer = a.signed(a.secret("web/token", N1, b"new", version=2))
    filled(tmp_path, newer, a.signed(a.tombstone(version=1)))
    for _ in range(2):
        store, book = StateStore(tmp_path), ledger()
        store.load(book)
        store.prune(book, ())
        gate = DocumentVerifier(ledger=book)
        gate.receive(envelope.bundle([TOKEN]), a.NOW)
        assert gate.refusals == {"secret: rolled-back": 1}


def test_a_box_that_comes_before_the_next_deployment_of_its_name_stays(tmp_path):
    """The hub sends secrets first."""
    filled(tmp_path, TOKEN, a.signed(a.deployment()), a.signed(a.tombstone()))
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    store.prune(book, ())
    assert store.lacks_secrets_for(a.deployment(version=3))
    store.save_documents(
        DocumentVerifier(ledger=book).receive(envelope.bundle([TOKEN]), a.NOW).known, book
    )
    store.prune(book, ())
    assert boxes(tmp_path) == ["web/token"]
    assert book.secrets["web/token"] == {N1.id: 1}
    assert not store.lacks_secrets_for(a.deployment(version=3))


def test_a_damaged_document_is_set_aside_and_its_counter_kept(tmp_path):
    """A flipped bit neither crashes nor lets an older revision in."""
    filled(tmp_path, a.signed(a.deployment()), a.signed(a.deployment("web", 2)))
    path = tmp_path / "documents" / "deployment+web.2.json"
    path.write_bytes(path.read_bytes().replace(b"keyid", b"keyif"))
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    assert store.damaged == ["deployment+web.2.json"]
    gate = DocumentVerifier(ledger=book)
    gate.receive(envelope.bundle([a.signed(a.deployment())]), a.NOW)
    assert gate.refusals == {"deployment: rolled-back": 1}


VITAL = ("trust.1.json", "voucher+v1.json", f"member+{N1.id}.json")


@pytest.mark.parametrize("name", VITAL)
def test_what_nobody_sends_again_is_mended_from_its_copy(tmp_path, name):
    """A damaged block does not cost a device its membership."""
    filled(tmp_path, a.signed(a.deployment()))
    path = tmp_path / "documents" / name
    before = path.read_bytes()
    path.write_bytes(before.replace(b"keyid", b"keyif"))
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    assert (store.repaired, store.damaged, path.read_bytes()) == ([name], [], before)
    assert book.members[N1.id].member.name == "n1"


@pytest.mark.parametrize("name", VITAL)
def test_a_damaged_copy_is_made_anew(tmp_path, name):
    """The next damage may be to the other one."""
    filled(tmp_path)
    path = tmp_path / "copies" / name
    before = path.read_bytes()
    path.write_bytes(b"")
    StateStore(tmp_path).load(ledger())
    assert path.read_bytes() == before


def test_a_neighbours_damaged_document_does_not_stop_the_start(tmp_path):
    """It is kept once, set aside, and taken again when the hub sends it."""
    sent = (a.signed(a.member(N2)), a.signed(a.node(N2)), a.signed(a.plan(N1, N2)))
    filled(tmp_path, *sent)
    assert not (tmp_path / "copies" / f"member+{N2.id}.json").exists()
    (tmp_path / "documents" / f"member+{N2.id}.json").write_bytes(b"{}")
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    assert store.damaged == [f"member+{N2.id}.json"]
    assert N2.id not in book.members
    assert book.plan == a.plan(N1, N2)
    received = DocumentVerifier(ledger=book).receive(envelope.bundle(sent), a.NOW)
    store.save_documents(received.known, book)
    assert N2.id in book.members
    assert not store.missing


def test_nothing_is_set_aside_for_want_of_trust(tmp_path):
    """Both copies of what all is judged by are lost: a person has to look at it."""
    filled(tmp_path, a.signed(a.deployment()))
    for folder in ("documents", "copies"):
        (tmp_path / folder / "trust.1.json").write_bytes(b"{}")
    with pytest.raises(StoreError, match="restore them from a backup"):
        StateStore(tmp_path).load(ledger())
    assert len(list((tmp_path / "documents").iterdir())) == 4


@given(st.integers(min_value=0), st.integers(0, 7))
def test_no_flipped_bit_in_the_counters_is_believed(tmp_path_factory, place, bit):
    """A floor in the next century would have the device refuse everything."""
    folder = tmp_path_factory.mktemp("store")
    filled(folder, a.signed(a.deployment()))
    path = folder / "heads.json"
    data = bytearray(path.read_bytes())
    data[place % len(data)] ^= 1 << bit
    path.write_bytes(data)
    store, book = StateStore(folder), ledger()
    store.load(book)
    assert (book.floor, store.missing) == (a.NOW, set())
    assert store.damaged == ["heads.json"]


def test_what_a_power_cut_left_half_written_is_swept(tmp_path):
    """Or it would fill the disk, a cut at a time."""
    store = filled(tmp_path)
    left = tmp_path / "documents" / ".trust.1.json.00.part"
    left.write_bytes(b"{")
    store.remove_temp_files()
    assert not left.exists()


def test_a_damaged_document_comes_back_when_it_is_sent_again(tmp_path):
    """The same revision heals the gap."""
    filled(tmp_path, a.signed(a.deployment("web", 2)))
    (tmp_path / "documents" / "deployment+web.2.json").write_bytes(b"")
    store, book = StateStore(tmp_path), ledger()
    store.load(book)
    assert store.missing == {"deployment/web"}
    bundle = envelope.bundle([a.signed(a.deployment("web", 2))])
    received = DocumentVerifier(ledger=book).receive(bundle, a.NOW)
    store.save_documents((*received.accepted, *received.known), book)
    assert (store.missing, book.deployments["web"].version) == (set(), 2)


def test_places_are_remembered(tmp_path):
    """The share is on disk before it is acted on."""
    store = StateStore(tmp_path)
    store.write_assigned([a.place("web/web.1")])
    assert StateStore(tmp_path).read_assigned() == (a.place("web/web.1"),)


def test_damaged_places_are_set_aside(tmp_path):
    """An unreadable share is an empty one: the assignment on disk makes it anew."""
    store = StateStore(tmp_path)
    (tmp_path / "share.json").write_bytes(b"{")
    assert store.read_assigned() == ()
    assert store.damaged == ["share.json"]


def test_what_is_on_trial_is_remembered(tmp_path):
    """On disk before it is switched to."""
    store = StateStore(tmp_path)
    assert store.read_bake_state() == b""
    store.write_bake_state(b"{}")
    assert StateStore(tmp_path).read_bake_state() == b"{}"


def test_damaged_trials_are_set_aside(tmp_path):
    """Then nothing is known, and what runs is watched again."""
    store = StateStore(tmp_path)
    (tmp_path / "trials.json").write_bytes(b"{}")
    assert store.read_bake_state() == b""
    assert store.damaged == ["trials.json"]


def test_the_version_to_go_back_to_is_kept(tmp_path):
    """While the newest names it, and while nobody knows what the newest names."""
    revisions = [a.deployment(), a.deployment(version=2)]
    revisions.append(a.deployment(version=3, fallback=2))
    store = filled(tmp_path, *map(a.signed, revisions))
    book = ledger()
    store.load(book)
    store.prune(book, ())
    assert store.deployment("web", 1) is None
    assert store.deployment("web", 2) == revisions[1]
    (tmp_path / "documents" / "deployment+web.3.json").write_bytes(b"rotten")
    book = ledger()
    store.load(book)
    store.prune(book, ())
    assert store.deployment("web", 2) == revisions[1]


def test_the_operators_word_on_a_rollout_is_read_back(tmp_path):
    """An abort counts after a restart as well."""
    said = a.control(action="abort")
    filled(tmp_path, a.signed(a.deployment()), a.signed(said))
    book = ledger()
    StateStore(tmp_path).load(book)
    assert book.controls == {"web": said}


def test_boots_are_counted(tmp_path):
    """Each start has a number of its own."""
    store = StateStore(tmp_path)
    assert [store.next_boot_number(), store.next_boot_number()] == [1, 2]
    assert [store.next_boot_number(9), store.next_boot_number(4)] == [10, 11]


def test_a_damaged_boot_counter_is_a_clear_error(tmp_path):
    """Guessing would let old reports pass as new."""
    (tmp_path / "boot").write_bytes(b"x1")
    with pytest.raises(StoreError, match="boot counter"):
        StateStore(tmp_path).next_boot_number()


def test_time_never_goes_below_the_floor(tmp_path):
    """The floor survives on disk."""
    filled(tmp_path)
    book = ledger()
    StateStore(tmp_path).load(book)
    assert book.floor == a.NOW
