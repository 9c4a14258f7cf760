"""Turns an event into a sentence for people. Stored events and JSON keep their own text.

An event of an unknown kind or form, as from another release, is shown with its whole text.
"""

import re
from collections.abc import Mapping

from edge.api.hub import Event

DOCUMENTS = {
    "assignment": "a new list of replicas to run",
    "certificate": "a new certificate",
    "control": "an order for the rollout of {name}",
    "deployment": "revision {version} of {name}",
    "integration": "the settings of integration {name}",
    "maintenance": "the maintenance of site {name}",
    "member": "the enrolment of device {name}",
    "network": "the network settings of site {name}",
    "record": "the record of site {name}",
    "node": "the settings of device {name}",
    "plan": "the failover plan of site {name}",
    "restricted-keys": "the list of deploy keys and read-only operators",
    "revocation": "the list of revoked devices and keys",
    "secret": "version {version} of secret {name}",
    "site": "the settings of site {name}",
    "trust": "version {version} of the trusted keys",
    "upgrade": "an upgrade order",
    "voters": "the voters of site {name}",
    "voucher": "join token {name}",
}
"""The first part of a document's stream → its description."""
CONTAINER_ACTION = re.compile(r"([a-z ]+) \S+ \(\S*\): (.*)")
ACTION_VERBS = {
    "create": "is creating",
    "kill": "is killing",
    "provide secrets": "is providing secrets to",
    "reload": "is reloading",
    "remove": "is removing a container of",
    "start": "is starting",
    "stop": "is stopping",
}
"""A device emits an action's event before it knows whether the action succeeds."""
HUB_SENTENCES: Mapping[str, tuple[str, str]] = {
    "alert": (r"(\S+) (began|ended): (.*)", "Alert {0} {1}: {2}"),
    "assigned": ("signed .*", "The hub sent {about} a new list of replicas to run"),
    "call": (r"(\S+) opened .*", "{0} opened an encrypted remote call to {about}"),
    "connected": ("republishing .*", "The hub connected to its MQTT broker"),
    "heard": ("online.*", "{about} is {text}"),
    "placed": ("scheduled .*", "{about} was {text}"),
    "planned": ("signed .*", "The hub updated the failover plan of {about}"),
    "rollout": (".+", "Rollout of {about}: {text}"),
    "silent": ("connection lost", "{about} lost its connection to the hub"),
    "takeover": ("taken over .*", "{about} was {text}"),
}
"""Event kind → the pattern of its text, and the sentence, which may use the pattern's groups."""
REVISION_SENTENCE = (r"revision (\d+) (.*)", "Revision {0} of {about} on {node} {1}")
DEVICE_SENTENCES: Mapping[str, tuple[str, str]] = {
    "action": ("pull (.*)", "{node} is pulling {0}"),
    "alive": (".*", "{node} can reach {about}: {text}"),
    "bad": REVISION_SENTENCE,
    "called": ("(.*), signed by (.*)", "{node} accepted {1}'s {0} request for {about}"),
    "dead": (".*", "{node} declared {about} dead: {text}"),
    "failing": (r"revision (\d+): (.*)", "Revision {0} of {about} is failing on {node}: {1}"),
    "proved": REVISION_SENTENCE,
    "restarted": ("container restarted(.*)", "{node} restarted {about}{0}"),
    "run": (r"\S+@.*", "On {node}, run {text}"),
    "served": ("serving .*", "{about} on {node} is {text}"),
    "started": ("edge-node started(.*)", "edge-node started on {node}{0}"),
    "takeover": ("taken over .*", "{about} moved to {node}; it was {text}"),
    "trial": REVISION_SENTENCE,
    "unknown": (".*", "{node} does not know whether {about} is up: {text}"),
    "updated": ("runs .*", "{about} on {node} {text}"),
    "went back": ("rolled back .*", "{about} on {node} {text}"),
    "yielded": ("yielded .*", "{about} on {node} {text}"),
}


def describe_event(event: Event) -> str:
    """Return a sentence that names who did what, without a full stop."""
    # The hub puts a device's name before the subject of each event that the device sends.
    node = event.node if event.subject.startswith(f"{event.node} ") else ""
    about = event.subject.removeprefix(f"{node} ").removesuffix(f"@{node}")
    if event.kind == "accepted" and (document := _describe_document(about, event.text)):
        signer = f", signed by {event.operator}" if event.operator else ""
        return f"{node or 'The hub'} accepted {document}{signer}"
    action = CONTAINER_ACTION.fullmatch(event.text) if event.kind == "action" else None
    if node and action and action[1] in ACTION_VERBS:
        return f"{node} {ACTION_VERBS[action[1]]} {about}: {action[2]}"
    form = (DEVICE_SENTENCES if node else HUB_SENTENCES).get(event.kind)
    if form and (match := re.fullmatch(form[0], event.text)):
        sentence = form[1].format(*match.groups(), node=node, about=about, text=event.text)
        return sentence.removesuffix(": ")
    place = about if node in {"", about} else f"{about} on {node}"
    return ": ".join(filter(None, (place, event.text or event.kind)))


def _describe_document(stream: str, text: str) -> str:
    """Describe an accepted document; return "" if the event is about something else."""
    kind, _, name = stream.partition("/")
    version = text.rpartition(" ")[2]
    if kind not in DOCUMENTS or not version.replace(".", "").isdecimal():
        return ""
    if kind == "deployment" and ("tombstone" in text or "deletion" in text):
        return f"the deletion of {name}"
    if kind == "secret":
        name = name.rpartition("/")[0]  # without the recipient
    return DOCUMENTS[kind].format(name=name, version=version)
