from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from hub.fleet import retained
from hub.fleet.document_cache import CachedDocument
from hub.fleet.retained import ClearRetained, PublishRetained, RetainedMessage

DIGESTS = st.sampled_from([f"d{n}" for n in range(6)])
TOPICS = st.sampled_from(["a", "b", "c"])


def kept(digest: str) -> CachedDocument:
    """A document of which only the digest matters."""
    return CachedDocument(stream=digest, counter=(1,), digest=digest, envelope=b"{}")


def wanted(topic: str, *digests: str, spare: str = "", rank: int = 0) -> RetainedMessage:
    """A topic that should hold these."""
    return RetainedMessage(
        topic=topic,
        documents=tuple(kept(each) for each in digests),
        surplus=frozenset(spare.split()),
        rank=rank,
    )


@st.composite
def wishes(draw: st.DrawFn) -> tuple[RetainedMessage, ...]:
    """One wish for each of some topics."""
    topics = draw(st.lists(TOPICS, unique=True))
    lists = st.lists(DIGESTS, unique=True, max_size=4)
    return tuple(
        wanted(each, *draw(lists), spare=" ".join(draw(lists)), rank=draw(st.integers(0, 2)))
        for each in topics
    )


PUBLISHED = st.dictionaries(TOPICS, st.lists(DIGESTS, unique=True).map(tuple))


@given(wishes(), PUBLISHED)
def test_performing_a_plan_leaves_nothing_to_do(
    wishes: tuple[RetainedMessage, ...], published: dict[str, tuple[str, ...]]
) -> None:
    """The loop comes to rest."""
    for action in retained.plan_actions(wishes, published):
        published[action.topic] = action.digests
    assert retained.plan_actions(wishes, published) == ()


@given(wishes(), PUBLISHED)
def test_afterwards_every_topic_says_all_that_is_wanted(
    wishes: tuple[RetainedMessage, ...], published: dict[str, tuple[str, ...]]
) -> None:
    """What stays beyond it is held by the receiver already."""
    for action in retained.plan_actions(wishes, published):
        published[action.topic] = action.digests
    for each in wishes:
        holds = published[each.topic]
        assert set(each.digests) <= set(holds)
        assert set(holds) - set(each.digests) <= each.surplus
        assert holds[-1:] == each.digests[-1:] or not each.digests


def test_an_unknown_topic_is_set_or_cleared() -> None:
    """After a reconnect the broker may hold anything, or nothing."""
    plan = retained.plan_actions((wanted("a", "d1"), wanted("b")), {})
    publish = PublishRetained(topic="a", digests=("d1",), documents=(kept("d1"),))
    assert plan == (publish, ClearRetained(topic="b"))


def test_a_device_is_not_told_that_it_took_something_in() -> None:
    """Right after a deploy, every message costs a start-up some time."""
    published = {"a": ("deployment", "assignment")}
    after_the_report = wanted("a", "assignment", spare="deployment")
    assert retained.plan_actions((after_the_report,), published) == ()


def test_a_surplus_the_receiver_does_not_hold_is_replaced() -> None:
    """An old deployment must not stay where it could be read again."""
    published = {"a": ("old", "assignment")}
    assert retained.plan_actions((wanted("a", "assignment"),), published) != ()


def test_the_assignment_stays_last() -> None:
    """What it refers to comes before it."""
    published = {"a": ("assignment", "deployment")}
    wish = wanted("a", "deployment", "assignment")
    assert retained.plan_actions((wish,), published) != ()


def test_low_ranks_go_first() -> None:
    """Trust before what it judges."""
    plan = retained.plan_actions((wanted("a", "d1", rank=1), wanted("b", "d2", rank=0)), {})
    assert [each.topic for each in plan] == ["b", "a"]


def test_a_message_without_documents_is_published_and_cleared_alike() -> None:
    """The question of a restored hub."""
    asks = RetainedMessage(topic="a", text=b"{}")
    (action,) = retained.plan_actions((asks,), {"a": ()})
    assert isinstance(action, PublishRetained)
    assert action.payload == b"{}"
    assert retained.plan_actions((asks,), {"a": action.digests}) == ()
    done = retained.plan_actions((RetainedMessage(topic="a"),), {"a": action.digests})
    assert done == (ClearRetained(topic="a"),)


def test_what_is_sent_ahead_counts_as_given_until_it_is_forgotten() -> None:
    """The receiver has it, though the broker has not."""
    ahead = (kept("d0"), kept("d1"))
    wish = RetainedMessage(topic="a", unretained=ahead, documents=(kept("p"),))
    (first,) = retained.plan_actions((wish,), {"a": ("d0", "o")})
    assert isinstance(first, PublishRetained)
    assert [each.digest for each in first.unretained] == ["d1"]
    (action,) = retained.plan_actions((wish,), {})
    assert isinstance(action, PublishRetained)
    assert action.payload == envelope.bundle([b"{}"])
    assert list(action.unretained_payloads) == [envelope.bundle([b"{}", b"{}"])]
    assert not action.is_fully_retained
    assert retained.plan_actions((wish,), {"a": action.digests}) == ()
    listed = wanted("a", "p", spare="d0 d1")
    assert retained.plan_actions((listed,), {"a": action.digests}) == ()


def test_a_large_surplus_is_taken_off_the_broker() -> None:
    """Twenty neighbours' documents for each of 10,000 devices are 200 MB."""
    last = CachedDocument(stream="plan/s", counter=(1,), digest="p", envelope=b"{}")
    wish = RetainedMessage(topic="t", documents=(last,), surplus=frozenset("ab"), surplus_max=1)
    assert retained.plan_actions((wish,), {"t": ("a", "p")}) == ()
    (action,) = retained.plan_actions((wish,), {"t": ("a", "b", "p")})
    assert action.digests == ("p",)
