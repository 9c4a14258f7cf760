"""One question at a time, to one neighbour; what a liar says costs little."""

from random import Random

from edge import envelope
from node.uplink.neighbours import messages
from node.uplink.neighbours.messages import ChunkReply, ChunkRequest, CompareReply, CompareRequest
from node.uplink.neighbours.sync_client import ROUND_TIMEOUT, SYNC_INTERVAL, SyncClient

HELD = (("deployment/web", (1,)), ("trust", (1,)))
MARK, OTHER = b"1" * messages.MARK_BYTES, b"2" * messages.MARK_BYTES
FULL = b"x" * messages.CHUNK_BYTES


def asking() -> SyncClient:
    """A device that has asked d-2 what is new."""
    made = SyncClient(rng=Random(1), held=lambda: HELD)
    assert made.start_round(["d-2"], 0.0) == ("d-2", CompareRequest(1, HELD))
    return made


def fetching() -> SyncClient:
    """One that fetches the trust, which comes before what is judged by it."""
    made = asking()
    made.receive("d-2", CompareReply(1, ("deployment/web", "trust")), 0.0)
    assert made.poll(0.1) == ("d-2", ChunkRequest(2, "trust", (1,), 0))
    return made


def test_pieces_make_a_bundle():
    """The last one is shorter."""
    made = fetching()
    assert made.receive("d-2", ChunkReply(2, MARK, FULL), 0.2) == b""
    assert made.poll(0.3) == ("d-2", ChunkRequest(3, "trust", (1,), len(FULL)))
    assert made.receive("d-2", ChunkReply(3, MARK, b"y"), 0.4) == FULL + b"y"
    assert made.poll(0.5) == ("d-2", ChunkRequest(4, "deployment/web", (1,), 0))


def test_a_bundle_that_changed_meanwhile_is_fetched_anew():
    """Halves of two would be neither."""
    made = fetching()
    made.receive("d-2", ChunkReply(2, MARK, FULL), 0.2)
    assert made.receive("d-2", ChunkReply(3, OTHER, b"y"), 0.4) == b""
    assert made.poll(0.5) == ("d-2", ChunkRequest(4, "trust", (1,), 0))


def test_only_the_answer_to_the_question_counts():
    """Of another device, to another question, or about what was not asked."""
    made = fetching()
    for device, answer in (
        ("d-3", ChunkReply(2, MARK, b"y")),
        ("d-2", ChunkReply(1, MARK, b"y")),
        ("d-2", CompareReply(2, ("deployment/web",))),
    ):
        assert made.receive(device, answer, 0.2) == b""
    assert made.poll(1.2) == ("d-2", ChunkRequest(2, "trust", (1,), 0))
    made = asking()
    made.receive("d-2", CompareReply(1, ("secret/web/key/d-2", "?")), 0.1)
    assert not made.is_busy


def test_who_sends_without_end_is_left():
    """The largest bundle is the end of one; five minutes are the end of a round."""
    made, now, number = fetching(), 0.2, 2
    while not (bundle := made.receive("d-2", ChunkReply(number, MARK, FULL), now)):
        number += 1
    assert len(bundle) == envelope.BUNDLE_MAX
    assert made.poll(ROUND_TIMEOUT) is None
    assert not made.is_busy
    assert made.start_round(["d-2", "d-3"], ROUND_TIMEOUT) == (
        "d-3",
        CompareRequest(number + 2, HELD),
    )


def test_what_was_learned_is_a_reason_to_ask_for_more():
    """A plan names neighbours, and they have papers; else there is a minute's rest."""
    held = [HELD]
    made = SyncClient(rng=Random(1), held=lambda: held[0])
    made.start_round(["d-2"], 0.0)
    made.receive("d-2", CompareReply(1, ()), 0.1)
    assert made.start_round(["d-2"], SYNC_INTERVAL - 1) is None
    held[0] = (*HELD, ("plan/home", (1, 1, 1)))
    assert made.start_round(["d-2"], SYNC_INTERVAL - 1, has_hub=True) is None
    assert made.start_round(["d-2"], SYNC_INTERVAL - 1) is not None
