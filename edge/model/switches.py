"""What the hub signs and a device reports about a layout switch (`edge.placement.layouts`)."""

from typing import Annotated

from msgspec import Meta

from edge.model.value import Value
from edge.names import Counter, Name, Short, SlotName, Text

SWITCHES_MAX = 256
"""The most deployments that one plan, assignment or report lists as switching."""
SOURCES_MAX = 64

# What a site waits for before its switch, besides `conditions.DELAY_HOLDS`.
HELD = "held"
NEEDED = "needed"
"""As `OFFLINE`, but the new replicas cannot start without the device, so ``--now`` waits too."""
OFFLINE = "offline"
OUTDATED = "outdated"
PREPARING = "preparing"
TURN = "turn"
UNSCHEDULABLE = "unschedulable"
DEVICE_WAITS = frozenset({NEEDED, OFFLINE})
# The states of a switch that has begun.
SWITCHING = "switching"
BLOCKED = "blocked"


class Switch(Value, frozen=True):
    """The hub's order that a site changes its layout. It is listed until all devices have finished.

    It has only numbers: the devices derive what stops and starts from the signed revisions.
    """

    deployment: Name
    number: Counter
    """Rises with each switch of this deployment at the site."""
    revision: Counter
    newest: Counter
    """The newest revision at the time. After a rollback, it is above `revision`."""
    sources: Annotated[tuple[Counter, ...], Meta(max_length=SOURCES_MAX)] = ()
    """The revisions that the site ran before."""
    owners: Annotated[tuple[Short, ...], Meta(max_length=250)] = ()
    """The IDs of the devices that may still run an old replica without failover."""


class Upcoming(Value, frozen=True):
    """The hub's notice that a site is about to switch, so that a device can prepare for it."""

    deployment: Name
    revision: Counter
    slots: Annotated[tuple[SlotName, ...], Meta(max_length=1024)] = ()
    """The replicas that the device will get."""


class LayoutStatus(Value, frozen=True):
    """A device's state of a deployment that has switched, or whose site lacks the newest layout."""

    deployment: Name
    revision: Counter
    """The site's revision."""
    number: Counter = 0
    """The last switch that the device has accepted."""
    first: Counter = 0
    """The revision of that switch."""
    newest: Counter = 0
    """The newest revision at that time. The device needs a switch to any other one up to it."""
    is_stopping: bool = False
    """Whether containers from before that switch may still run on the device."""
    is_waiting: bool = False
    """Whether a new replica must still wait for any device of the site."""
    is_awaiting_leases: bool = False
    """Whether that wait ends by itself, when the leases of a silent device have expired."""
    prepared_for: Counter = 0
    """The revision of the next switch, once the hub has announced it (`Assignment.upcoming`)."""
    hold: Short = ""
    """The code of the hold that keeps the device from being ready for that switch."""
    reason: Text = ""
