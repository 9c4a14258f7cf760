"""The addresses from which encrypted devices send their unlock requests. They are not stored."""

from msgspec import Struct, field

from edge.encryption.unlockers import ADDRESS_CHECK_INTERVAL
from edge.trust import Ledger, secrets

CLAIM_LIFETIME = 2 * ADDRESS_CHECK_INTERVAL
"""Seconds after which the provider may have given a silent device's address to another site."""


class Sighting(Struct, frozen=True, kw_only=True, gc=False):
    """A device's signed unlock request."""

    address: str
    reply_key: str
    at: float


class UnlockAddresses(Struct, kw_only=True):
    """Finds the addresses that several sites share.

    Only an unlocked device claims an address for its site. Otherwise a thief could lock out
    another site by connecting a stolen device there.
    """

    newest: dict[str, Sighting] = field(default_factory=dict)
    """The newest request of each device, locked or not, by device ID."""
    _claims: dict[str, Sighting] = field(default_factory=dict)
    _claimants: dict[str, set[str]] = field(default_factory=dict)
    _first_claim_at: float = float("inf")

    def claim(self, device: str, sighting: Sighting) -> None:
        if before := self._claims.get(device):
            self._claimants[before.address].remove(device)
            if not self._claimants[before.address]:
                del self._claimants[before.address]
        self._claims[device] = sighting
        self._claimants.setdefault(sighting.address, set()).add(device)
        self._first_claim_at = min(self._first_claim_at, sighting.at)

    def is_shared(
        self, address: str, device: str, site: str, ledger: Ledger, now: float
    ) -> bool | None:
        """Return whether another site has a device's address; None while the hub cannot know.

        A join file on a stolen card can enrol a device, so the claim of an unapproved device does
        not count against an approved one.
        """
        is_approved = bool(secrets.approvers(ledger, device))
        for other in self._claimants.get(address, ()):
            if ledger.site_of(other) == site or ledger.is_revoked(other):
                continue
            is_current = now < self._claims[other].at + CLAIM_LIFETIME
            if is_current and (not is_approved or secrets.approvers(ledger, other)):
                return True
        return False if now >= self._first_claim_at + ADDRESS_CHECK_INTERVAL else None
