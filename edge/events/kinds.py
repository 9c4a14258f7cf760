"""All event kinds and their meanings; docs/reference/events.md is generated from them.

Programs match on kinds, so a kind is never renamed and never changes its meaning.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

EventSource = Literal["device", "hub", "both"]


class EventKind(Struct, frozen=True):
    """The source and description of one kind of event."""

    source: EventSource
    text: str


EVENT_KINDS: Mapping[str, EventKind] = {
    "accepted": EventKind("both", "A signed document was verified and took effect."),
    "access": EventKind(
        "hub", "MQTT certificates, metrics tokens or dashboard links were revoked."
    ),
    "action": EventKind("device", "The device ran a container or image operation."),
    "alarm": EventKind(
        "hub", "Two machines use the same device key, or a device's disk was restored."
    ),
    "alert": EventKind("hub", "An alert fired or was resolved."),
    "alive": EventKind("device", "A neighbouring device became reachable."),
    "assigned": EventKind("hub", "Devices were assigned a new set of replicas."),
    "bad": EventKind("device", "A new revision failed during its trial period (bake time)."),
    "behind": EventKind("hub", "A device has signed documents that this hub lacks."),
    "brake": EventKind("device", "Failover is blocked: too few devices of the site are reachable."),
    "call": EventKind("hub", "An operator made an encrypted remote call to a device."),
    "called": EventKind("device", "The device ran an operator's remote call."),
    "clock": EventKind("device", "The device's system clock was adjusted."),
    "connected": EventKind(
        "hub", "The hub connected to its broker and republishes its retained messages."
    ),
    "cut": EventKind("hub", "A device sent too many events; some were dropped."),
    "damaged": EventKind("both", "Data on disk was corrupt."),
    "data-left-behind": EventKind("hub", "A replica moved without its volumes."),
    "dead": EventKind("device", "An unresponsive neighbouring device was declared dead."),
    "disconnected": EventKind("hub", "The hub lost the connection to its broker."),
    "doubted": EventKind(
        "hub", "A device did not upload signed documents that it reported having."
    ),
    "failed": EventKind("both", "An operation failed and will be retried."),
    "failing": EventKind("device", "A revision keeps exiting (crash loop)."),
    "heard": EventKind("hub", "A device is reporting again."),
    "homeless": EventKind("device", "No device at the site can run a failed device's replica."),
    "image": EventKind("device", "An image was removed."),
    "kept": EventKind(
        "device", "Two devices ran the same replica; this device's instance keeps running."
    ),
    "leadership": EventKind("hub", "A hub became leader or follower, or stopped responding."),
    "leaving": EventKind(
        "device", "A device is moving its replicas to other devices before it leaves."
    ),
    "left": EventKind("device", "The time to keep the previous revision for rollback has expired."),
    "link": EventKind("hub", "A dashboard link was created or revoked."),
    "lost": EventKind("hub", "No device had the data that a hub lost in a restore."),
    "moved": EventKind("device", "A replica moved between two other devices of the site."),
    "orphan": EventKind("device", "A container that Podman lost track of was killed."),
    "paused": EventKind(
        "hub", "A hub restored from backup signs nothing until it recovers lost documents."
    ),
    "placed": EventKind(
        "hub", "A replica was scheduled on a device; the event names the rule applied."
    ),
    "path": EventKind("hub", "The route to a device, or between two sites, changed."),
    "planned": EventKind("hub", "Sites received a new failover plan."),
    "promoted": EventKind("device", "A new revision replaced the previous one."),
    "proved": EventKind("device", "A new revision stayed healthy for its bake time."),
    "recovery": EventKind("device", "The device uploaded signed documents that the hub had lost."),
    "refused": EventKind("both", "A document or message was rejected."),
    "remark": EventKind("device", "Podman printed a message during a successful action."),
    "renewed": EventKind("device", "The device's certificate was renewed."),
    "restarted": EventKind("device", "A container exited and was restarted."),
    "restored": EventKind(
        "hub", "A device was restored from an old disk image and is being resynced."
    ),
    "resumed": EventKind("hub", "A restored hub resumed signing."),
    "revoked": EventKind("hub", "A revoked device was disconnected from the broker."),
    "rollout": EventKind("hub", "A rollout changed its phase or wave."),
    "run": EventKind("device", "A job run ended, was missed or is retried."),
    "scaled": EventKind("hub", "Autoscaling added or removed a replica."),
    "served": EventKind("device", "A replica is serving again after a failover."),
    "silent": EventKind("hub", "A device stopped reporting."),
    "started": EventKind("device", "edge-node started."),
    "takeover": EventKind("both", "A replica failed over to another device."),
    "trial": EventKind("device", "A new revision started its trial period (bake time)."),
    "unhealthy": EventKind("device", "A health check reached its failure threshold."),
    "unknown": EventKind("device", "A neighbouring device's liveness state was reset to unknown."),
    "unplaced": EventKind("hub", "A replica cannot be scheduled on any device."),
    "unplanned": EventKind("hub", "A site is too large for a failover plan."),
    "unpublished": EventKind("hub", "The broker did not accept a message."),
    "untold": EventKind("hub", "An alert notification could not be delivered."),
    "weak": EventKind("device", "The device's system lacks a security protection."),
    "went back": EventKind("device", "A replica rolled back to an older revision."),
    "yielded": EventKind(
        "device", "Two devices ran the same replica; this device's instance is stopped."
    ),
}
