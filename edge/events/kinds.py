"""All event kinds and their meanings; docs/observability.md mirrors the table.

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
    "access": EventKind("hub", "MQTT certificates, metrics tokens or links were revoked."),
    "action": EventKind("device", "The device acted on a container or an image."),
    "alarm": EventKind("hub", "Two machines use one key, or a disk was restored."),
    "alert": EventKind("hub", "An alert fired or was resolved."),
    "alive": EventKind("device", "A neighbour is reachable (again)."),
    "assigned": EventKind("hub", "Devices received a new assignment."),
    "bad": EventKind("device", "A new revision failed during its bake time."),
    "behind": EventKind("hub", "A device has documents that this hub lacks."),
    "brake": EventKind("device", "Too few neighbours are reachable to fail over."),
    "call": EventKind("hub", "An operator made an encrypted remote call to a device."),
    "called": EventKind("device", "The device ran an operator's remote call."),
    "clock": EventKind("device", "The device's wall clock was set."),
    "connected": EventKind("hub", "The hub connected to its broker and republishes."),
    "cut": EventKind("hub", "A device sent too many events; some were dropped."),
    "damaged": EventKind("both", "Data on disk was corrupt."),
    "data-left-behind": EventKind("hub", "A replica moved without its volumes."),
    "dead": EventKind("device", "An unresponsive neighbour was declared dead."),
    "disconnected": EventKind("hub", "The hub lost the connection to its broker."),
    "doubted": EventKind("hub", "A device did not submit documents that it reported."),
    "failed": EventKind("both", "An operation failed and will be retried."),
    "failing": EventKind("device", "A revision keeps exiting (crash loop)."),
    "heard": EventKind("hub", "A device is reporting again."),
    "homeless": EventKind("device", "No neighbour can run a failed device's replica."),
    "image": EventKind("device", "An image was removed."),
    "kept": EventKind("device", "Two devices ran one replica; this copy stays."),
    "leadership": EventKind("hub", "A hub became leader or follower, hung or is gone."),
    "leaving": EventKind("device", "A device is handing over its replicas to leave."),
    "left": EventKind("device", "The previous revision's retention time is over."),
    "link": EventKind("hub", "A dashboard link was created or revoked."),
    "lost": EventKind("hub", "No device supplied the documents a restored hub lacks."),
    "moved": EventKind("device", "A replica moved from one neighbour to another."),
    "orphan": EventKind("device", "A container that Podman lost track of was killed."),
    "paused": EventKind("hub", "A restored hub stopped signing until it has recovered."),
    "placed": EventKind("hub", "A replica was scheduled on a device, by a named rule."),
    "path": EventKind("hub", "The route to a device, or between two sites, changed."),
    "planned": EventKind("hub", "Sites received a new failover plan."),
    "promoted": EventKind("device", "A new revision replaced the previous one."),
    "proved": EventKind("device", "A new revision stayed healthy for its bake time."),
    "recovery": EventKind("device", "The device submitted documents the hub had lost."),
    "refused": EventKind("both", "A document or message was rejected."),
    "remark": EventKind("device", "Podman printed a message during a successful action."),
    "renewed": EventKind("device", "The device's certificate was renewed."),
    "restarted": EventKind("device", "A container exited and was restarted."),
    "restored": EventKind("hub", "A device reported from an old disk and is resynced."),
    "resumed": EventKind("hub", "A restored hub resumed signing."),
    "revoked": EventKind("hub", "A revoked device was disconnected from the broker."),
    "rollout": EventKind("hub", "A rollout changed its phase or wave."),
    "run": EventKind("device", "A job run ended, was missed or is retried."),
    "scaled": EventKind("hub", "Autoscaling added or removed a replica."),
    "served": EventKind("device", "A replica is serving again after a failover."),
    "silent": EventKind("hub", "A device stopped reporting."),
    "started": EventKind("device", "edge-node started."),
    "takeover": EventKind("both", "A replica failed over to another device."),
    "trial": EventKind("device", "A new revision started its bake time."),
    "unhealthy": EventKind("device", "A health check reached its failure threshold."),
    "unknown": EventKind("device", "A neighbour's state was reset to unknown."),
    "unplaced": EventKind("hub", "A replica cannot be scheduled on any device."),
    "unplanned": EventKind("hub", "A site is too large for a failover plan."),
    "unpublished": EventKind("hub", "The broker did not accept a message."),
    "untold": EventKind("hub", "An alert notification could not be delivered."),
    "weak": EventKind("device", "The device's system lacks a security protection."),
    "went back": EventKind("device", "A replica rolled back to an older revision."),
    "yielded": EventKind("device", "Two devices ran one replica; the other copy stays."),
}
