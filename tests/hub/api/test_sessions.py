import pytest

from edge import documents
from edge.documents import Session
from edge.sealing import SigningKey
from edge.trust import Ledger
from hub.api.sessions import NONCE_TTL, SESSION_TOKENS_MAX, TOKEN_TTL, Sessions
from tests.support import builders
from tests.support.builders import HUB, NOW, OPERATOR, STRANGER, ledger_of, signed

RANDOM = b"r" * 16


@pytest.fixture
def ledger() -> Ledger:
    """A trust ledger with one operator."""
    return ledger_of([signed(builders.trusted())])


@pytest.fixture
def sessions() -> Sessions:
    return Sessions(secret=b"s" * 32, hub=HUB.public)


def answer(nonce: str, key: SigningKey = OPERATOR, **changes: str) -> bytes:
    """Return an operator's signed response to a challenge."""
    fields = {"fleet": builders.FLEET, "nonce": nonce, "hub": HUB.public, **changes}
    return documents.sign(Session(**fields), key)


def test_signed_challenge_opens_a_session_until_the_token_expires(
    sessions: Sessions, ledger: Ledger
) -> None:
    nonce = sessions.challenge(RANDOM, NOW)
    assert sessions.open(answer(nonce), "token", ledger, NOW + 1) is None
    session = sessions.find_session("token", ledger, NOW + TOKEN_TTL)
    assert session is not None
    assert session.key == OPERATOR.public
    assert sessions.find_session("token", ledger, NOW + 1 + TOKEN_TTL) is None
    assert sessions.find_session("other", ledger, NOW + 1) is None


def test_challenge_cannot_be_replayed(sessions: Sessions, ledger: Ledger) -> None:
    data = answer(sessions.challenge(RANDOM, NOW))
    assert sessions.open(data, "token", ledger, NOW) is None
    again = sessions.open(data, "stolen", ledger, NOW)
    assert again is not None
    assert again.reason == "expired"
    assert sessions.find_session("stolen", ledger, NOW) is None


def test_rejects_an_expired_or_future_challenge(sessions: Sessions, ledger: Ledger) -> None:
    nonce = sessions.challenge(RANDOM, NOW)
    late = sessions.open(answer(nonce), "token", ledger, NOW + NONCE_TTL + 1)
    assert late is not None
    ahead = sessions.challenge(RANDOM, NOW + 600)
    assert sessions.open(answer(ahead), "token", ledger, NOW) is not None


@pytest.mark.parametrize("nonce", ["", "x", "A" * 54, "not base64!"])
def test_rejects_a_nonce_that_this_hub_did_not_issue(
    sessions: Sessions, ledger: Ledger, nonce: str
) -> None:
    refused = sessions.open(answer(nonce), "token", ledger, NOW)
    assert refused is not None
    assert refused.reason == "expired"
    theirs = Sessions(secret=b"t" * 32, hub=HUB.public).challenge(RANDOM, NOW)
    assert sessions.open(answer(theirs), "token", ledger, NOW) is not None


def test_rejects_a_response_addressed_to_another_hub(sessions: Sessions, ledger: Ledger) -> None:
    """Otherwise one hub could replay it to another."""
    data = answer(sessions.challenge(RANDOM, NOW), hub=STRANGER.public)
    refused = sessions.open(data, "token", ledger, NOW)
    assert refused is not None
    assert refused.reason == "wrong-recipient"


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"{}", "malformed"),
        (answer("x", STRANGER), "not-authorised"),
        (answer("x", fleet="other"), "wrong-fleet"),
        (signed(builders.deployment()), "wrong-kind"),
    ],
)
def test_rejects_invalid_responses_with_a_reason_code(
    sessions: Sessions, ledger: Ledger, data: bytes, reason: str
) -> None:
    refused = sessions.open(data, "token", ledger, NOW)
    assert refused is not None
    assert refused.reason == reason


def test_session_ends_when_its_operator_is_removed(sessions: Sessions, ledger: Ledger) -> None:
    sessions.open(answer(sessions.challenge(RANDOM, NOW)), "token", ledger, NOW)
    other = builders.operator("other")
    trust = builders.trusted(2, operators=(other,))
    after = ledger_of([signed(builders.trusted()), signed(trust)])
    assert sessions.find_session("token", after, NOW) is None


def test_oldest_session_is_dropped_at_the_limit(sessions: Sessions, ledger: Ledger) -> None:
    for number in range(SESSION_TOKENS_MAX + 1):
        nonce = sessions.challenge(number.to_bytes(16), NOW)
        assert sessions.open(answer(nonce), f"t{number}", ledger, NOW) is None
    assert len(sessions.sessions) == SESSION_TOKENS_MAX
    assert sessions.find_session("t0", ledger, NOW) is None
