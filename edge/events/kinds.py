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
    "accepted": EventKind(
        "both", "Signed configuration, such as a deployment, was verified and took effect."
    ),
    "access": EventKind(
        "hub", "Credentials were revoked: MQTT certificates, metrics tokens or dashboard links."
    ),
    "action": EventKind(
        "device", "The device acted on a container or image, for example to start or pull it."
    ),
    "address": EventKind(
        "device", "The device took the site's floating address, stands by, or cannot hold it."
    ),
    "alarm": EventKind(
        "hub", "Two machines use the same device key, or a device's disk was restored."
    ),
    "alert": EventKind("hub", "An alert fired or was resolved."),
    "alive": EventKind("device", "A neighbouring device became reachable."),
    "assigned": EventKind("hub", "Devices were assigned a new set of replicas."),
    "bad": EventKind(
        "device", "An updated replica failed before it had stayed healthy for the required time."
    ),
    "behind": EventKind(
        "hub", "A device holds signed configuration that is missing from the hub's database."
    ),
    "brake": EventKind(
        "device",
        "Failover was suspended because the device reaches under half of its site, or resumed.",
    ),
    "call": EventKind(
        "hub", "The hub relayed an operator's request, such as for a shell, to a device."
    ),
    "called": EventKind(
        "device", "The device ran an operator's request, such as opening a shell or copying a file."
    ),
    "busy expired": EventKind(
        "device", "A replica was still busy after `busy.at_most`, so a restart goes ahead."
    ),
    "clock": EventKind("device", "The device's system clock was adjusted."),
    "connected": EventKind(
        "hub", "The hub connected to the MQTT broker and republishes all retained MQTT messages."
    ),
    "cut": EventKind(
        "both", "Some of a device's events were dropped by the hub's rate limit or a full log."
    ),
    "damaged": EventKind(
        "both", "The hub or a device found that some of its own stored state is corrupt."
    ),
    "loss-closed": EventKind("hub", "An operator restored a lost volume, or accepted its loss."),
    "data-left-behind": EventKind("hub", "A replica moved without its volumes."),
    "dead": EventKind("device", "An unresponsive neighbouring device was declared dead."),
    "disconnected": EventKind("hub", "The hub lost the connection to its broker."),
    "doubted": EventKind(
        "hub", "The hub asked a device for configuration that the hub had lost, and did not get it."
    ),
    "elected": EventKind("device", "A replica has become the leader of its workload at its site."),
    "failed": EventKind(
        "both", "The operation named in the event's text failed and will be retried."
    ),
    "failing": EventKind("device", "A revision keeps exiting (crash loop)."),
    "fenced": EventKind(
        "device", "The lease guard killed a strict replica or a leader whose lease had ended."
    ),
    "heard": EventKind("hub", "A device is reporting again."),
    "homeless": EventKind(
        "device", "This device, or every device at the site, cannot run a failed device's replica."
    ),
    "image": EventKind("device", "An image was removed."),
    "kept": EventKind(
        "device", "Two devices ran the same replica; this device's instance keeps running."
    ),
    "key-released": EventKind("hub", "The hub let an encrypted device unlock its disk."),
    "leadership": EventKind("hub", "A hub became leader or follower, or stopped responding."),
    "leaving": EventKind(
        "device", "A device is moving its replicas to other devices before it shuts down."
    ),
    "left": EventKind(
        "device",
        "After a blue-green update, the time for keeping the old revision (`keep_for`) has ended.",
    ),
    "link": EventKind("hub", "A dashboard link was created, changed or revoked."),
    "lost": EventKind(
        "hub", "A restored hub could not recover the changes made since its backup from any device."
    ),
    "metric-limit": EventKind("device", "An application metric went beyond an alert rule's limit."),
    "moved": EventKind(
        "device", "The device learned that a replica moved between two other devices at its site."
    ),
    "neighbour-unlocked": EventKind("device", "This device let a neighbour unlock its disk."),
    "network-trial": EventKind(
        "device", "The device tried new network settings, kept them, or returned to the old ones."
    ),
    "old password": EventKind("device", "An MQTT broker has not loaded a rotated password."),
    "orphan": EventKind("device", "A container that Podman lost track of was killed."),
    "paused": EventKind(
        "hub",
        "A restored hub makes no changes until it recovers newer configuration from devices.",
    ),
    "placed": EventKind(
        "hub", "A replica was scheduled on a device; the event says why that device was chosen."
    ),
    "path": EventKind("hub", "The route to a device, or between two sites, changed."),
    "planned": EventKind(
        "hub", "The hub updated the list of devices and replicas that a site uses for failover."
    ),
    "promoted": EventKind("device", "A replica's new revision replaced its previous revision."),
    "proved": EventKind(
        "device",
        "An updated replica stayed healthy long enough for the update to count as successful.",
    ),
    "recovery": EventKind(
        "device", "The device sent the hub signed configuration that the hub's database had lost."
    ),
    "recreated": EventKind(
        "device", "A container was recreated, and lost the files that it wrote outside its volumes."
    ),
    "refused": EventKind(
        "both", "The hub or a device rejected configuration or a message that it received."
    ),
    "remark": EventKind(
        "device", "A container or image operation succeeded, but Podman printed a message."
    ),
    "replication": EventKind(
        "device",
        "Data moved, failed to move, was taken over from a copy, or was kept as diverged; or a tail"
        " was removed for lack of space.",
    ),
    "renewed": EventKind("device", "The device's certificate was renewed."),
    "restarted": EventKind("device", "A container exited and was restarted."),
    "restored": EventKind(
        "hub", "The hub detected that a device's disk was restored from an older image."
    ),
    "resumed": EventKind("hub", "A hub restored from backup is issuing changes to devices again."),
    "revoked": EventKind("hub", "A revoked device was disconnected from the broker."),
    "rollout": EventKind(
        "hub",
        "A rollout changed state (for example, paused) or moved to its next batch of devices.",
    ),
    "rotated": EventKind("device", "A replica stayed healthy with a secret's new value."),
    "rotation failed": EventKind("device", "A replica failed with a secret's new value."),
    "run": EventKind("device", "A job run ended, was missed or is retried."),
    "scaled": EventKind("hub", "Autoscaling added or removed a replica."),
    "served": EventKind("device", "A replica is serving again after a failover."),
    "session lost": EventKind(
        "device", "A function's MQTT broker lost its session, so messages may have been missed."
    ),
    "silent": EventKind("hub", "A device stopped reporting."),
    "stale-mount": EventKind(
        "device", "A host path was deleted or replaced, and a container still has the old one."
    ),
    "started": EventKind("device", "edge-node started."),
    "takeover": EventKind("both", "A replica failed over to another device."),
    "time-zone": EventKind("hub", "An operator changed the time zone of a site."),
    "trial": EventKind(
        "device", "A replica was updated and must now stay healthy for a set time (the bake time)."
    ),
    "unhealthy": EventKind("device", "A health check reached its failure threshold."),
    "unknown": EventKind(
        "device", "The device no longer knows whether a neighbouring device is up or down."
    ),
    "unlocked": EventKind("device", "A neighbour, the hub or an operator unlocked the disk."),
    "unplaced": EventKind("hub", "A replica cannot be scheduled on any device."),
    "unplanned": EventKind(
        "hub", "The hub cannot issue a site's failover configuration because the site is too large."
    ),
    "unpublished": EventKind(
        "hub", "The MQTT broker did not accept a message that the hub published."
    ),
    "untold": EventKind("hub", "An alert notification could not be delivered."),
    "updated": EventKind(
        "device", "A service began to run another revision, in an update or a rollback."
    ),
    "switching": EventKind("device", "A device has accepted the layout switch of its site."),
    "upgrade failed": EventKind("both", "An upgrade of a device or of the hub was rolled back."),
    "upgraded": EventKind("device", "An upgrade passed its health gate and was committed."),
    "upgrading": EventKind("device", "A device is switching to another release."),
    "weak": EventKind(
        "device",
        "A feature, such as process limits or a CDI spec, is unavailable on the device.",
    ),
    "went back": EventKind("device", "A replica rolled back to an older revision."),
    "yielded": EventKind(
        "device", "Two devices ran the same replica; this device's instance is stopped."
    ),
}
