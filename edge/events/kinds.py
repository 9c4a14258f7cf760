"""Every kind of event there is, and what it means; docs/observability.md has the same.

A kind is a word for programs: it is never renamed, and never means something else.
"""

from collections.abc import Mapping
from typing import Literal

from msgspec import Struct

By = Literal["device", "hub", "both"]


class Kind(Struct, frozen=True):
    """One kind: who tells it, and a sentence for people."""

    by: By
    text: str


KINDS: Mapping[str, Kind] = {
    "accepted": Kind("both", "A signed document was judged, and counts from now on."),
    "access": Kind("hub", "MQTT certificates, metrics tokens or links were revoked."),
    "action": Kind("device", "It does something about a container or an image."),
    "alarm": Kind("hub", "One key on two machines, or a disk that was restored."),
    "alert": Kind("hub", "An alert began or ended."),
    "alive": Kind("device", "A neighbour answers (again)."),
    "assigned": Kind("hub", "These devices got another assignment."),
    "bad": Kind("device", "A new version failed its trial here."),
    "behind": Kind("hub", "A device holds documents that this hub does not have."),
    "brake": Kind("device", "It reaches too few neighbours to take work over."),
    "call": Kind("hub", "An operator calls a device; what for, only that can read."),
    "called": Kind("device", "An operator had it do something at once."),
    "clock": Kind("device", "Its wall clock was set."),
    "connected": Kind("hub", "It reached its broker, and publishes everything again."),
    "cut": Kind("hub", "A device told more events than are kept."),
    "damaged": Kind("both", "Something on the disk was not as it was written."),
    "data-left-behind": Kind("hub", "A replica moved, and its volumes did not."),
    "dead": Kind("device", "A neighbour is gone: nothing else explains its silence."),
    "disconnected": Kind("hub", "It lost its broker."),
    "doubted": Kind("hub", "A device did not hand in what it says it holds."),
    "failed": Kind("both", "Something did not work; it is tried again."),
    "failing": Kind("device", "A version ends again and again."),
    "heard": Kind("hub", "A device is heard again."),
    "homeless": Kind("device", "Its device is gone, and no neighbour can take it."),
    "image": Kind("device", "An image was removed."),
    "kept": Kind("device", "Two devices ran one replica; this copy stays."),
    "leadership": Kind("hub", "One of several hubs leads, follows, hangs or is gone."),
    "leaving": Kind("device", "A device hands over what it can, and goes."),
    "left": Kind("device", "The version before was kept beside for long enough."),
    "link": Kind("hub", "A link to the dashboard was made or revoked."),
    "lost": Kind("hub", "Nobody hands in what a restored hub lost."),
    "moved": Kind("device", "A replica of one neighbour is at another one now."),
    "orphan": Kind("device", "A container that Podman forgot was ended."),
    "paused": Kind("hub", "A restored hub signs nothing until it knows what it lost."),
    "placed": Kind("hub", "A replica got this device, and by which rule."),
    "path": Kind("hub", "A device is reached another way, or two sites are."),
    "planned": Kind("hub", "These sites got another plan for times without a hub."),
    "promoted": Kind("device", "A new version takes the place of the one before."),
    "proved": Kind("device", "A new version was healthy for long enough."),
    "recovery": Kind("device", "It handed in documents that the hub had lost."),
    "refused": Kind("both", "A document or message does not count, and why."),
    "remark": Kind("device", "What Podman said beside an action that worked."),
    "renewed": Kind("device", "Its certificate was renewed."),
    "restarted": Kind("device", "A container ended and was started again."),
    "restored": Kind("hub", "A device reports from an older disk, and is put right."),
    "resumed": Kind("hub", "A restored hub signs again."),
    "revoked": Kind("hub", "A revoked device was cut off from the broker."),
    "rollout": Kind("hub", "A rollout took a step."),
    "run": Kind("device", "A run of a job ended, was missed or is tried again."),
    "scaled": Kind("hub", "Load calls for one replica more or fewer."),
    "served": Kind("device", "A replica that it took over answers again."),
    "silent": Kind("hub", "A device is not heard any more."),
    "started": Kind("device", "Its edge-node started."),
    "takeover": Kind("both", "A replica has another device: its own is gone."),
    "trial": Kind("device", "A new version runs, and has to prove itself."),
    "unhealthy": Kind("device", "A health probe failed for the last allowed time."),
    "unknown": Kind("device", "It begins anew to look for a neighbour."),
    "unplaced": Kind("hub", "No device can run a replica, and why."),
    "unplanned": Kind("hub", "A site is too large to be planned."),
    "unpublished": Kind("hub", "The broker did not take a message."),
    "untold": Kind("hub", "Somebody could not be told of an alert."),
    "weak": Kind("device", "Its system protects less than it should."),
    "went back": Kind("device", "A replica runs an older version again."),
    "yielded": Kind("device", "Two devices ran one replica; the other copy stays."),
}


def table() -> str:
    """Return all kinds as a table in Markdown, by name."""
    tellers = {"device": "device", "hub": "hub", "both": "device, hub"}
    rows = (
        f"| `{name}` | {tellers[kind.by]} | {kind.text} |"
        for name, kind in sorted(KINDS.items())
    )
    return "\n".join(("| kind | told by | what happened |", "|---|---|---|", *rows))
