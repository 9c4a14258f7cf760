"""Operator sessions: challenge-response login and short-lived bearer tokens.

- A challenge carries its own expiry and HMAC, so issuing a million costs the hub no memory. It is
  valid once: answered challenges are remembered until they expire.
- The response names the hub's key, so no hub can replay it to another. It must be signed by an
  operator in the fleet's signed list of keys (the trust document), or by a restricted key.
- A token is random, stored as a digest, and stops working when its operator is removed from that
  list.
- A device has no session. It sends a signed challenge with each download request, and may reuse it
  until the challenge expires. So 10,000 devices cost no memory either.

``now`` is Unix time in seconds; random values are passed in as arguments.
"""

import hashlib
import hmac
from dataclasses import dataclass, field

from msgspec import Struct

from edge import documents, envelope, sealing
from edge.api import blobs
from edge.documents import RestrictedKey, Session
from edge.errors import WireError
from edge.trust import Ledger, Refused, authority

NONCE_TTL = 60.0
TOKEN_TTL = 900.0  # fifteen minutes; edgectl renews it without a prompt
SESSION_TOKENS_MAX = 1024
NONCE_RANDOM_BYTES = 16
NONCE_EXPIRY_BYTES = 8
NONCE_HMAC_BYTES = 16
NONCE_BYTES = NONCE_RANDOM_BYTES + NONCE_EXPIRY_BYTES + NONCE_HMAC_BYTES


class OperatorSession(Struct, frozen=True, kw_only=True):
    """An operator's login session: their public key and the session's expiry time."""

    key: str
    ends_at: float


@dataclass(slots=True, kw_only=True)
class Sessions:
    """Tracks operator login sessions and used login challenges.

    ``secret`` is the HMAC key for challenges, and is new at each start of the hub.
    """

    secret: bytes = field(repr=False)
    hub: str
    """The hub's public key."""
    answered: dict[str, float] = field(default_factory=dict)
    sessions: dict[str, OperatorSession] = field(default_factory=dict)

    def challenge(self, random: bytes, now: float) -> str:
        """Return a single-use nonce that is valid for a minute."""
        expiry = int(now + NONCE_TTL).to_bytes(NONCE_EXPIRY_BYTES)
        body = random[:NONCE_RANDOM_BYTES] + expiry
        return sealing.to_text(body + self._proof(body))

    def open(self, data: bytes, token: str, ledger: Ledger, now: float) -> Refused | None:
        """Open a session for ``token`` from a signed challenge, or return why it is refused."""
        try:
            sealed = envelope.decode(data)
            signers = envelope.signers(sealed)
            document = documents.parse(sealed.payload_type, sealed.body)
        except WireError as error:
            return Refused(reason="malformed", problem=str(error))
        key = _login_key(signers, ledger, now)
        if isinstance(key, Refused):
            return key
        refused = self._refusal(document, ledger, now)
        if refused is None:
            self._remember(token, key, now)
        return refused

    def find_session(self, token: str, ledger: Ledger, now: float) -> OperatorSession | None:
        """Return a token's session, or None if the token is not valid."""
        session = self.sessions.get(_digest(token))
        if session is None or session.ends_at <= now:
            return None
        return session if is_authorised(session.key, ledger, now) else None

    def find_device(self, authorization: str, ledger: Ledger, now: float) -> str:
        """Return the ID of the enrolled device that signed an Authorization header, or "".

        For a header that another hub of this fleet signed, the ID is `FOLLOWER_LOGIN`.
        """
        try:
            scheme, device, nonce, signature = authorization.split(" ")
            signature = sealing.to_text(bytes.fromhex(signature))
        except ValueError:
            return ""
        enrolled = ledger.members.get(device)
        key = enrolled.member.keys.sign if enrolled else ""
        key = self.hub if device == blobs.FOLLOWER_LOGIN else key
        if scheme != blobs.DEVICE_AUTH_SCHEME or not key or not self._expiry(nonce, now):
            return ""
        message = blobs.device_login_message(self.hub, nonce)
        return device if sealing.is_signed(key, message, signature) else ""

    def _refusal(self, document: documents.Document, ledger: Ledger, now: float) -> Refused | None:
        if not isinstance(document, Session):
            problem = "the login request is not a signed challenge response"
            return Refused(reason="wrong-kind", problem=problem)
        if document.fleet != ledger.fleet:
            problem = (
                f"the login is for fleet {document.fleet!r}, but this hub serves {ledger.fleet!r}"
            )
            return Refused(reason="wrong-fleet", problem=problem)
        if document.hub != self.hub:
            return Refused(reason="wrong-recipient", problem="the login is for another hub")
        if not self._redeem(document.nonce, now):
            problem = "the login challenge is unknown, expired or already used"
            return Refused(reason="expired", problem=problem)
        return None

    def _redeem(self, nonce: str, now: float) -> bool:
        self.answered = {key: end for key, end in self.answered.items() if end > now}
        ends_at = self._expiry(nonce, now)
        if not ends_at or nonce in self.answered:
            return False
        self.answered[nonce] = ends_at
        return True

    def _expiry(self, nonce: str, now: float) -> float:
        """Return when a challenge expires; 0.0 if it has expired or is not from this hub."""
        try:
            content = sealing.from_text(nonce)
        except ValueError:
            return 0.0
        body = content[:-NONCE_HMAC_BYTES]
        proof = content[-NONCE_HMAC_BYTES:]
        if len(content) != NONCE_BYTES or not hmac.compare_digest(proof, self._proof(body)):
            return 0.0
        ends_at = float(int.from_bytes(body[NONCE_RANDOM_BYTES:]))
        return ends_at if now < ends_at <= now + NONCE_TTL + 1.0 else 0.0

    def _remember(self, token: str, key: str, now: float) -> None:
        live = {key: each for key, each in self.sessions.items() if each.ends_at > now}
        while len(live) >= SESSION_TOKENS_MAX:
            del live[next(iter(live))]
        live[_digest(token)] = OperatorSession(key=key, ends_at=now + TOKEN_TTL)
        self.sessions = live

    def _proof(self, body: bytes) -> bytes:
        return hmac.digest(self.secret, body, "sha256")[:NONCE_HMAC_BYTES]


def _login_key(signers: frozenset[str], ledger: Ledger, now: float) -> str | Refused:
    """Return the public key that may open a session with these signatures."""
    if any(restricted_key(each, ledger) for each in signers):
        key = authority.verified_restricted_key(ledger, signers, max(now, ledger.floor))
        return key if isinstance(key, Refused) else key.key
    operators = authority.verified_signing_operators(ledger, signers, now)
    if not isinstance(operators, Refused):
        return operators[0].key
    if operators.problem != authority.OPERATOR_REMOVED:
        return operators
    problem = (
        f"your key is no longer authorised ({operators.problem} this request);"
        " ask the holder of the root key to run `edgectl operator add`"
    )
    return Refused(reason=operators.reason, problem=problem)


def restricted_key(key: str, ledger: Ledger) -> RestrictedKey | None:
    """Return the deploy key or read-only operator with a public key; None for a full operator."""
    return None if is_operator(key, ledger) else ledger.restricted_keys.get(key)


def is_authorised(key: str, ledger: Ledger, now: float) -> bool:
    """Return whether a key may still use its session."""
    if entry := restricted_key(key, ledger):
        return not entry.is_removed and now < entry.expires_at
    return is_operator(key, ledger)


def is_operator(key: str, ledger: Ledger) -> bool:
    """Return whether this public key belongs to one of the fleet's current operators."""
    trust = ledger.trust
    return trust is not None and any(each.key == key for each in trust.operators)


def _digest(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()
