"""What an encrypted device reports about its lock and its unlockers."""

from typing import Annotated

from msgspec import Meta

from edge.model.value import Value
from edge.names import Short

UnlockerNames = Annotated[tuple[Short, ...], Meta(max_length=128)]


class EncryptionStatus(Value, frozen=True):
    """A stolen device can report anything here, so no unlocker decides by it."""

    is_locked: bool = False
    neighbours: UnlockerNames = ()
    """The neighbours that passed their last rehearsal; while locked, all that have a slot."""
    has_hub: bool = False
    """Whether the hub passed its last rehearsal."""
    operators: UnlockerNames = ()
    boots_offline: bool = False
    """Whether one of ``neighbours`` can unlock the device while it is locked or plain itself."""
    hub_problem: Short = ""
    """Why the hub has no slot or does not unlock: an `edge.encryption.reasons.Reason`."""
    last_address: Short = ""
    """The address from which the hub last saw the device while it was unlocked."""
    address: Short = ""
    """The address that the hub sees now, or "" if it has not answered."""
    hub_keys: Annotated[tuple[Short, ...], Meta(max_length=16)] = ()
    """The keys that the hub's slots are sealed to. A rekeyed hub keeps those that are listed."""
