from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from hub.fleet import retained
from hub.fleet.document_cache import CachedDocument
from hub.fleet.retained import ClearRetained, PublishRetained, RetainedMessage

DIGESTS = st.sampled_from([f"d{n}" for n in range(6)])
TOPICS = st.sampled_from(["a", "b", "c"])


def cached(digest: str) -> CachedDocument:
    """A document of which only the digest matters."""
    return CachedDocument(stream=digest, counter=(1,), digest=digest, envelope=b"{}")


def message(topic: str, *digests: str, surplus: str = "", rank: int = 0) -> RetainedMessage:
    """Return a retained message with documents of these digests."""
    return RetainedMessage(
        topic=topic,
        documents=tuple(cached(each) for each in digests),
        surplus=frozenset(surplus.split()),
        rank=rank,
    )


@st.composite
def messages(draw: st.DrawFn) -> tuple[RetainedMessage, ...]:
    """Draw one retained message for each of some topics."""
    topics = draw(st.lists(TOPICS, unique=True))
    lists = st.lists(DIGESTS, unique=True, max_size=4)
    return tuple(
        message(each, *draw(lists), surplus=" ".join(draw(lists)), rank=draw(st.integers(0, 2)))
        for each in topics
    )


PUBLISHED = st.dictionaries(TOPICS, st.lists(DIGESTS, unique=True).map(tuple))


@given(messages(), PUBLISHED)
def test_planning_is_idempotent(
    messages: tuple[RetainedMessage, ...], published: dict[str, tuple[str, ...]]
) -> None:
    for action in retained.plan_retained_topic_updates(messages, published):
        published[action.topic] = action.document_digests
    assert retained.plan_retained_topic_updates(messages, published) == ()


@given(messages(), PUBLISHED)
def test_performing_a_plan_gives_every_topic_its_desired_content(
    messages: tuple[RetainedMessage, ...], published: dict[str, tuple[str, ...]]
) -> None:
    for action in retained.plan_retained_topic_updates(messages, published):
        published[action.topic] = action.document_digests
    for each in messages:
        holds = published[each.topic]
        assert set(each.document_digests) <= set(holds)
        assert set(holds) - set(each.document_digests) <= each.surplus
        assert holds[-1:] == each.document_digests[-1:] or not each.document_digests


def test_unknown_topic_is_set_or_cleared() -> None:
    """After a reconnect the broker may hold anything."""
    plan = retained.plan_retained_topic_updates((message("a", "d1"), message("b")), {})
    publish = PublishRetained(topic="a", document_digests=("d1",), documents=(cached("d1"),))
    assert plan == (publish, ClearRetained(topic="b"))


def test_documents_the_device_already_has_cause_no_publish() -> None:
    """A message right after a deploy would delay the container's start."""
    published = {"a": ("deployment", "assignment")}
    after_the_report = message("a", "assignment", surplus="deployment")
    assert retained.plan_retained_topic_updates((after_the_report,), published) == ()


def test_documents_the_device_lacks_are_removed_when_no_longer_desired() -> None:
    published = {"a": ("old", "assignment")}
    assert retained.plan_retained_topic_updates((message("a", "assignment"),), published) != ()


def test_republishes_if_the_last_document_differs() -> None:
    published = {"a": ("assignment", "deployment")}
    desired = message("a", "deployment", "assignment")
    assert retained.plan_retained_topic_updates((desired,), published) != ()


def test_lower_ranks_are_published_first() -> None:
    plan = retained.plan_retained_topic_updates(
        (message("a", "d1", rank=1), message("b", "d2", rank=0)), {}
    )
    assert [each.topic for each in plan] == ["b", "a"]


def test_plain_text_message_is_published_and_cleared() -> None:
    request = RetainedMessage(topic="a", text=b"{}")
    (action,) = retained.plan_retained_topic_updates((request,), {"a": ()})
    assert isinstance(action, PublishRetained)
    assert action.payload == b"{}"
    assert retained.plan_retained_topic_updates((request,), {"a": action.document_digests}) == ()
    done = retained.plan_retained_topic_updates(
        (RetainedMessage(topic="a"),), {"a": action.document_digests}
    )
    assert done == (ClearRetained(topic="a"),)


def test_unretained_documents_count_as_published() -> None:
    ahead = (cached("d0"), cached("d1"))
    desired = RetainedMessage(topic="a", unretained=ahead, documents=(cached("p"),))
    (first,) = retained.plan_retained_topic_updates((desired,), {"a": ("d0", "o")})
    assert isinstance(first, PublishRetained)
    assert [each.digest for each in first.unretained] == ["d1"]
    (action,) = retained.plan_retained_topic_updates((desired,), {})
    assert isinstance(action, PublishRetained)
    assert action.payload == envelope.bundle([b"{}"])
    assert list(action.overflow_payloads) == [envelope.bundle([b"{}", b"{}"])]
    assert not action.fits_in_retained_message
    assert retained.plan_retained_topic_updates((desired,), {"a": action.document_digests}) == ()
    listed = message("a", "p", surplus="d0 d1")
    assert retained.plan_retained_topic_updates((listed,), {"a": action.document_digests}) == ()


def test_large_surplus_is_removed_from_the_broker() -> None:
    """Twenty neighbours' documents for each of 10,000 devices are 200 MB."""
    last = CachedDocument(stream="plan/s", counter=(1,), digest="p", envelope=b"{}")
    desired = RetainedMessage(topic="t", documents=(last,), surplus=frozenset("ab"), surplus_max=1)
    assert retained.plan_retained_topic_updates((desired,), {"t": ("a", "p")}) == ()
    (action,) = retained.plan_retained_topic_updates((desired,), {"t": ("a", "b", "p")})
    assert action.document_digests == ("p",)
