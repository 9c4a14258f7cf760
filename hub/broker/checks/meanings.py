"""What the answer to each question means, and which setting changes it."""

from collections.abc import Mapping

from msgspec import Struct

from edge.api.broker import BrokerCheck

RULES = "give it the rules of `edge-hub broker FOLDER --for PRODUCT`"
ONLY_RULES = (
    f"{RULES}, and no others: acl_file (Mosquitto, VerneMQ), no_match = deny (EMQX), "
    "access_subscribe and access_publish (ejabberd)"
)
LOGIN = (
    "it must run, speak MQTT 5 (Mosquitto, ejabberd, EMQX, VerneMQ and HiveMQ do), and "
    "have the files and settings of `edge-hub broker FOLDER --for PRODUCT`"
)
CLUSTER = "its machines must be one cluster; a bridge is not enough"
IDS = (
    "use_username_as_clientid true (Mosquitto), peer_cert_as_clientid = cn (EMQX), "
    "tutti.lua (VerneMQ), Tutti.java (HiveMQ)"
)


class Meaning(Struct, frozen=True):
    """What to say of a yes and of a no; ``level`` is how bad a no is."""

    yes: str
    no: str
    advice: str = ""
    level: str = "problem"


MEANINGS: Mapping[str, Meaning] = {
    "hub-login": Meaning("the hub is logged in", "the hub is not logged in", LOGIN),
    "device-login": Meaning("a device logs in", "a device cannot log in", LOGIN),
    "no-certificate": Meaning(
        "nobody logs in without a certificate",
        "anybody can log in, without a certificate",
        "require_certificate (Mosquitto, VerneMQ), fail_if_no_peer_cert (EMQX), "
        "tls_verify (ejabberd), client-authentication-mode (HiveMQ)",
    ),
    "own-topics": Meaning(
        "a device hears the hub",
        "a device does not hear the hub",
        f"{RULES}; {CLUSTER}",
    ),
    "other-topics": Meaning(
        "a device cannot read another's topics",
        "a device can read another's topics",
        ONLY_RULES,
    ),
    "report": Meaning(
        "a device's report reaches the hub",
        "a device's report does not reach the hub",
        f"{RULES}; {CLUSTER}",
    ),
    "forged-report": Meaning(
        "a device cannot write under another's name",
        "a device can write under another's name",
        ONLY_RULES,
    ),
    "second-connection": Meaning(
        "a second connection of a name ends the first",
        "a name can connect twice, so revoked devices cannot be thrown out",
        "allow one session for each client id: allow_multiple_sessions = off (VerneMQ)",
    ),
    "second-machine": Meaning(
        "a name is connected at one machine at a time",
        "a name can connect at two machines, so revoked devices cannot be thrown out",
        CLUSTER,
    ),
    "client-id": Meaning(
        "a device cannot take another's client id",
        "a device can take another's client id, and so throw out anybody",
        IDS,
    ),
    "capitals": Meaning(
        "no device can be taken for the hub",
        "it ignores capital letters, so the device called hub has the hub's rights",
        "edgectl node revoke hub, and enrol it under another name",
    ),
    "large-message": Meaning(
        "a message of 1 MiB arrives",
        "a message of 1 MiB does not arrive, nor will large deployments",
        "allow 2 MiB: max_packet_size (Mosquitto, EMQX), max_message_size (VerneMQ), "
        "max_payload_size (ejabberd), max-packet-size (HiveMQ)",
    ),
    "last-will": Meaning(
        "the hub hears when a device's connection breaks",
        "no last will arrives, so lost devices count as online",
        f"allow last wills, and {RULES}",
    ),
    "retained": Meaning(
        "retained messages are kept",
        "retained messages are missing, so dashboards that connect late see less",
        "max_queued_messages (Mosquitto), retainer.enable (EMQX), max_online_messages "
        "(VerneMQ), match_retained_limit (ejabberd), retained-messages (HiveMQ)",
        "warning",
    ),
    "queue": Meaning(
        "what is said to somebody who is away is kept",
        "what is said while the hub is away or busy gets lost, events for good",
        "allow six for each device: max_queued_messages (Mosquitto), "
        "max_mqueue_len (EMQX), max_offline_messages (VerneMQ), max_queue (ejabberd), "
        "max-queue-size (HiveMQ)",
        "warning",
    ),
}


def answered(name: str, detail: str, *, is_so: bool) -> BrokerCheck:
    """Return what an answer means; ``detail`` is what was seen, "" for nothing more."""
    meaning, more = MEANINGS[name], f": {detail}" if detail else ""
    if is_so:
        return BrokerCheck(name=name, level="ok", text=meaning.yes + more)
    return BrokerCheck(
        name=name, level=meaning.level, text=meaning.no + more, advice=meaning.advice
    )


def unanswered(name: str, why: str) -> BrokerCheck:
    """Return that a question stays open, which is no yes."""
    text = f"cannot tell whether {MEANINGS[name].yes}: {why}"
    advice = "mend what else is wrong with the broker, then ask again"
    return BrokerCheck(name=name, level="warning", text=text, advice=advice)
