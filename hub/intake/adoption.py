"""Hub adoption: verifies the trust chain that binds a new hub to a fleet.

A hub belongs to no fleet until it accepts its first batch of trust documents (versions of the
fleet's signed list of operator and hub keys). The batch must

- contain a document whose root key was given to ``edge-hub init --root``, or come with the
  one-time code that ``edge-hub init`` printed;
- be a valid chain, with each version signed as `edge.trust` requires;
- end with a document that names this hub's key and carries this hub's CA.

The adopting operator may also send the keys of a lost hub. The documents then name those keys, and
this hub replaces that one (`hub.keys.identity`).

After ``edge-hub rekey``, the batch must continue the stored chain, and always needs the code. The
stored chain may be from an old backup and name a stolen root key, whose thief could otherwise adopt
the hub and be sent its new keys.

The code works only once. A rejected batch changes nothing.
"""

import hmac
from collections.abc import Mapping, Sequence

from msgspec import Struct

from edge.documents import Trust, codec
from edge.errors import WireError
from edge.trust import Accepted, Ledger, Refused, hubkeys, judge, root_history
from edge.trust.ledger import root_fingerprint
from hub.store.state import FLEET_NAME_META_KEY, TRUST_ANCHOR_META_KEY

META_ROOT_FINGERPRINT = "root"
META_ADOPTION_CODE = "code"
"""Keys in the database's metadata table, written by ``edge-hub init``."""
META_IS_REPLACEMENT = "replaces a lost hub"
META_RESTORED_KEYS, META_RESTORED_CA = "restored keys", "restored ca"
"""Database keys under which a lost hub's private keys and CA wait until this hub restarts."""


class AttachHubRequest(Struct, frozen=True, kw_only=True):
    """An operator's request to attach a new hub to a fleet (adoption)."""

    envelopes: Sequence[bytes]
    code: str
    now: float


class HubAwaitingFleet(Struct, frozen=True, kw_only=True):
    """A hub that no fleet trusts yet: its public key, CA and settings from `edge-hub init`."""

    key: str
    ca: str
    """The hub's CA certificate as PEM, or "" if it replaces a lost hub and will use that CA."""
    meta: Mapping[str, str]
    stored_chain: Sequence[bytes] = ()
    """The key lists in the database of a rekeyed hub."""


class AttachHubResult(Struct, frozen=True, kw_only=True):
    """The result of attaching a hub to a fleet: the fleet's verified lists of trusted keys."""

    ledger: Ledger
    chain: tuple[Accepted, ...]

    @property
    def ca_certificate(self) -> str:
        """Return the CA certificate in the fleet's newest signed key list."""
        return self.ledger.trust.ca if self.ledger.trust else ""

    @property
    def meta(self) -> dict[str, str]:
        """Return the database metadata to store on adoption; it erases the one-time code."""
        fleet = self.ledger.fleet
        anchor = self.ledger.anchor
        return {FLEET_NAME_META_KEY: fleet, TRUST_ANCHOR_META_KEY: anchor, META_ADOPTION_CODE: ""}


def attach_hub_to_fleet(
    request: AttachHubRequest, hub: HubAwaitingFleet
) -> AttachHubResult | Refused:
    """Verify a request to attach this hub to a fleet; return the result or the refusal."""
    first = _parse_first(hub.stored_chain or request.envelopes)
    if isinstance(first, Refused):
        return first
    anchor = root_fingerprint(first.root)
    root = hub.meta.get(META_ROOT_FINGERPRINT, "")
    if not root and (refused := _check_code(request.code, hub.meta)):
        return refused
    ledger = Ledger(fleet=first.fleet, anchor=anchor, counts_uses=True)
    for data in hub.stored_chain:
        if isinstance(verdict := judge(data, ledger, None), Accepted):
            ledger.record(verdict)
    stored_version = ledger.trust.version if ledger.trust else 0
    chain: list[Accepted] = []
    for data in request.envelopes:
        if isinstance(sent := _parse_first([data]), Trust) and sent.version <= stored_version:
            continue
        verdict = judge(data, ledger, request.now)
        if isinstance(verdict, Refused):
            return verdict
        if not isinstance(verdict, Accepted) or not isinstance(verdict.document, Trust):
            return _refused("the request may contain only trust documents (signed key lists)")
        ledger.record(verdict)
        chain.append(verdict)
    if root and root not in root_history.fingerprints(ledger):
        return _refused(f"the fleet's root key is {anchor}, but this hub expects {root}")
    return _check_names_hub(ledger, hub) or AttachHubResult(ledger=ledger, chain=tuple(chain))


def _parse_first(envelopes: Sequence[bytes]) -> Trust | Refused:
    """Parse the first document of an adoption request, without verifying it yet."""
    if not envelopes:
        return Refused(reason="malformed", problem="cannot adopt this hub: the request is empty")
    try:
        document = codec.parse_unverified(envelopes[0])
    except WireError as error:
        return Refused(reason="malformed", problem=str(error))
    if isinstance(document, Trust):
        return document
    return _refused("this hub belongs to no fleet yet; run `edgectl hub adopt` first")


def _check_code(code: str, meta: Mapping[str, str]) -> Refused | None:
    expected = meta.get(META_ADOPTION_CODE, "")
    if expected and hmac.compare_digest(expected.encode(), code.encode()):
        return None
    return _refused("the one-time code is wrong; run `edge-hub status` to see the code")


def _check_names_hub(ledger: Ledger, hub: HubAwaitingFleet) -> Refused | None:
    trust = ledger.trust
    if trust is None or all(each.key != hub.key for each in trust.hubs):
        return _refused(f"the fleet's signed key list does not name this hub, {hub.key}")
    if hub.ca and hubkeys.ca_certificate(trust.ca).strip() != hub.ca.strip():
        return _refused("the fleet's signed key list lacks this hub's CA certificate")
    return None


def _refused(problem: str) -> Refused:
    message = f"cannot adopt this hub: {problem}"
    return Refused(reason="not-authorised", problem=message, kind="trust")
