"""All event kinds and their meanings; docs/observability.md mirrors the table.

Programs match on kinds, so a kind is never renamed and never changes its meaning.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

By = Literal["device", "hub", "both"]


class Kind(Struct, frozen=True):
    """The source and description of one kind of event."""

    by: By
    text: str


KINDS: Mapping[str, Kind] = {
    "accepted": Kind("both", "A signed document was verified and took effect."),
    "access": Kind("hub", "MQTT certificates, metrics tokens or links were revoked."),
    "action": Kind("device", "The device acted on a container or an image."),
    "alarm": Kind("hub", "Two machines use one key, or a disk was restored."),
    "alert": Kind("hub", "An alert fired or was resolved."),
    "alive": Kind("device", "A neighbour is reachable (again)."),
    "assigned": Kind("hub", "Devices received a new assignment."),
    "bad": Kind("device", "A new revision failed during its bake time."),
    "behind": Kind("hub", "A device has documents that this hub lacks."),
    "brake": Kind("device", "Too few neighbours are reachable to fail over."),
    "call": Kind("hub", "An operator made an encrypted remote call to a device."),
    "called": Kind("device", "The device ran an operator's remote call."),
    "clock": Kind("device", "The device's wall clock was set."),
    "connected": Kind("hub", "The hub connected to its broker and republishes."),
    "cut": Kind("hub", "A device sent too many events; some were dropped."),
    "damaged": Kind("both", "Data on disk was corrupt."),
    "data-left-behind": Kind("hub", "A replica moved without its volumes."),
    "dead": Kind("device", "An unresponsive neighbour was declared dead."),
    "disconnected": Kind("hub", "The hub lost the connection to its broker."),
    "doubted": Kind("hub", "A device did not submit documents that it reported."),
    "failed": Kind("both", "An operation failed and will be retried."),
    "failing": Kind("device", "A revision keeps exiting (crash loop)."),
    "heard": Kind("hub", "A device is reporting again."),
    "homeless": Kind("device", "No neighbour can run a failed device's replica."),
    "image": Kind("device", "An image was removed."),
    "kept": Kind("device", "Two devices ran one replica; this copy stays."),
    "leadership": Kind("hub", "A hub became leader or follower, hung or is gone."),
    "leaving": Kind("device", "A device is handing over its replicas to leave."),
    "left": Kind("device", "The previous revision's retention time is over."),
    "link": Kind("hub", "A dashboard link was created or revoked."),
    "lost": Kind("hub", "No device supplied the documents a restored hub lacks."),
    "moved": Kind("device", "A replica moved from one neighbour to another."),
    "orphan": Kind("device", "A container that Podman lost track of was killed."),
    "paused": Kind("hub", "A restored hub stopped signing until it has recovered."),
    "placed": Kind("hub", "A replica was scheduled on a device, by a named rule."),
    "path": Kind("hub", "The route to a device, or between two sites, changed."),
    "planned": Kind("hub", "Sites received a new failover plan."),
    "promoted": Kind("device", "A new revision replaced the previous one."),
    "proved": Kind("device", "A new revision stayed healthy for its bake time."),
    "recovery": Kind("device", "The device submitted documents the hub had lost."),
    "refused": Kind("both", "A document or message was rejected."),
    "remark": Kind("device", "Podman printed a message during a successful action."),
    "renewed": Kind("device", "The device's certificate was renewed."),
    "restarted": Kind("device", "A container exited and was restarted."),
    "restored": Kind("hub", "A device reported from an old disk and is resynced."),
    "resumed": Kind("hub", "A restored hub resumed signing."),
    "revoked": Kind("hub", "A revoked device was disconnected from the broker."),
    "rollout": Kind("hub", "A rollout changed its phase or wave."),
    "run": Kind("device", "A job run ended, was missed or is retried."),
    "scaled": Kind("hub", "Autoscaling added or removed a replica."),
    "served": Kind("device", "A replica is serving again after a failover."),
    "silent": Kind("hub", "A device stopped reporting."),
    "started": Kind("device", "edge-node started."),
    "takeover": Kind("both", "A replica failed over to another device."),
    "trial": Kind("device", "A new revision started its bake time."),
    "unhealthy": Kind("device", "A health check reached its failure threshold."),
    "unknown": Kind("device", "A neighbour's state was reset to unknown."),
    "unplaced": Kind("hub", "A replica cannot be scheduled on any device."),
    "unplanned": Kind("hub", "A site is too large for a failover plan."),
    "unpublished": Kind("hub", "The broker did not accept a message."),
    "untold": Kind("hub", "An alert notification could not be delivered."),
    "weak": Kind("device", "The device's system lacks a security protection."),
    "went back": Kind("device", "A replica rolled back to an older revision."),
    "yielded": Kind("device", "Two devices ran one replica; the other copy stays."),
}


def table() -> str:
    """Return all event kinds as a Markdown table, sorted by name."""
    sources = {"device": "device", "hub": "hub", "both": "device, hub"}
    rows = (
        f"| `{name}` | {sources[kind.by]} | {kind.text} |"
        for name, kind in sorted(KINDS.items())
    )
    return "\n".join(("| kind | source | what happened |", "|---|---|---|", *rows))
