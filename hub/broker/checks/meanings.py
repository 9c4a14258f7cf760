"""Result messages of the broker checks, with the setting that fixes each failure."""

from collections.abc import Mapping

from msgspec import Struct

from edge.api.broker import BrokerCheck

RULES = "install the rules from `edge-hub broker FOLDER --for PRODUCT`"
ONLY_RULES = (
    f"{RULES}, and no others: acl_file (Mosquitto, VerneMQ), no_match = deny (EMQX), "
    "access_subscribe and access_publish (ejabberd)"
)
LOGIN = (
    "the broker must be running, support MQTT 5 (Mosquitto, ejabberd, EMQX, VerneMQ "
    "and HiveMQ do) and use the files from `edge-hub broker FOLDER --for PRODUCT`"
)
CLUSTER = "the broker's machines must form one cluster; a bridge is not enough"
IDS = (
    "use_username_as_clientid true (Mosquitto), peer_cert_as_clientid = cn (EMQX), "
    "tutti.lua (VerneMQ), Tutti.java (HiveMQ)"
)


class Meaning(Struct, frozen=True):
    """The texts for a passed and a failed check; ``level`` is a failure's severity."""

    yes: str
    no: str
    advice: str = ""
    level: str = "problem"


MEANINGS: Mapping[str, Meaning] = {
    "hub-login": Meaning("the hub is logged in", "the hub is not logged in", LOGIN),
    "device-login": Meaning("a device can log in", "a device cannot log in", LOGIN),
    "no-certificate": Meaning(
        "login requires a certificate",
        "clients can log in without a certificate",
        "require_certificate (Mosquitto, VerneMQ), fail_if_no_peer_cert (EMQX), "
        "tls_verify (ejabberd), client-authentication-mode (HiveMQ)",
    ),
    "own-topics": Meaning(
        "a device receives the hub's messages",
        "a device does not receive the hub's messages",
        f"{RULES}; {CLUSTER}",
    ),
    "other-topics": Meaning(
        "a device cannot read another device's topics",
        "a device can read another device's topics",
        ONLY_RULES,
    ),
    "report": Meaning(
        "a device's report reaches the hub",
        "a device's report does not reach the hub",
        f"{RULES}; {CLUSTER}",
    ),
    "forged-report": Meaning(
        "a device cannot publish as another device",
        "a device can publish as another device",
        ONLY_RULES,
    ),
    "second-connection": Meaning(
        "a second connection of a client closes the first",
        "a client can connect twice, so revoked devices cannot be disconnected",
        "allow one session for each client id: allow_multiple_sessions = off (VerneMQ)",
    ),
    "second-machine": Meaning(
        "a client is connected to one broker machine at a time",
        "a client can use two machines, so revoked devices cannot be disconnected",
        CLUSTER,
    ),
    "client-id": Meaning(
        "a device cannot use another client's id",
        "a device can use another client's id, and so disconnect any client",
        IDS,
    ),
    "capitals": Meaning(
        "no device can be mistaken for the hub",
        "the broker ignores case, so the device named hub has the hub's rights",
        "edgectl node revoke hub, and enrol it under another name",
    ),
    "large-message": Meaning(
        "a message of 1 MiB arrives",
        "a message of 1 MiB does not arrive, so large deployments will not either",
        "allow 2 MiB: max_packet_size (Mosquitto, EMQX), max_message_size (VerneMQ), "
        "max_payload_size (ejabberd), max-packet-size (HiveMQ)",
    ),
    "last-will": Meaning(
        "the hub is notified when a device's connection breaks",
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
        "messages for offline clients are queued",
        "messages are dropped while the hub is down or busy; events are lost for good",
        "queue six messages per device: max_queued_messages (Mosquitto), "
        "max_mqueue_len (EMQX), max_offline_messages (VerneMQ), max_queue (ejabberd), "
        "max-queue-size (HiveMQ)",
        "warning",
    ),
}


def answered(name: str, detail: str, *, is_so: bool) -> BrokerCheck:
    """Return the result of a check; ``detail`` is an optional observation."""
    texts, suffix = MEANINGS[name], f": {detail}" if detail else ""
    if is_so:
        return BrokerCheck(name=name, level="ok", text=texts.yes + suffix)
    return BrokerCheck(
        name=name, level=texts.level, text=texts.no + suffix, advice=texts.advice
    )


def unanswered(name: str, why: str) -> BrokerCheck:
    """Return a warning for a check that could not be completed."""
    text = f"cannot check whether {MEANINGS[name].yes}: {why}"
    advice = "fix the broker's other problems, then run the checks again"
    return BrokerCheck(name=name, level="warning", text=text, advice=advice)
