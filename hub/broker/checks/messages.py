"""Result messages of the broker checks, with the setting that fixes each failure."""

from collections.abc import Mapping

from msgspec import Struct

from edge.api.broker import BrokerCheck

INSTALL_ACL_ADVICE = "install the ACL from `edge-hub broker FOLDER --for PRODUCT`"
EXCLUSIVE_ACL_ADVICE = (
    f"{INSTALL_ACL_ADVICE} and remove all other rules; check acl_file (Mosquitto, VerneMQ), "
    "no_match = deny (EMQX), access_subscribe and access_publish (ejabberd)"
)
LOGIN_ADVICE = (
    "the broker must be running, support MQTT 5 (Mosquitto, ejabberd, EMQX, VerneMQ "
    "and HiveMQ do) and use the files from `edge-hub broker FOLDER --for PRODUCT`"
)
CLUSTER_ADVICE = "the broker's machines must form one cluster; an MQTT bridge is not enough"
CLIENT_ID_ADVICE = (
    "tie the client ID to the certificate: use_username_as_clientid true (Mosquitto), "
    "peer_cert_as_clientid = cn (EMQX), tutti.lua (VerneMQ), Tutti.java (HiveMQ)"
)


class CheckTexts(Struct, frozen=True):
    """The texts for a passed and a failed check; ``level`` is a failure's severity."""

    passed: str
    failed: str
    advice: str = ""
    level: str = "problem"


MESSAGES: Mapping[str, CheckTexts] = {
    "hub-login": CheckTexts(
        "the hub is logged in to the broker", "the hub is not logged in to the broker", LOGIN_ADVICE
    ),
    "device-login": CheckTexts("a device can log in", "a device cannot log in", LOGIN_ADVICE),
    "no-certificate": CheckTexts(
        "login requires a certificate",
        "clients can log in without a certificate",
        "require client certificates: require_certificate (Mosquitto, VerneMQ), "
        "fail_if_no_peer_cert (EMQX), tls_verify (ejabberd), client-authentication-mode (HiveMQ)",
    ),
    "own-topics": CheckTexts(
        "a device receives the hub's messages",
        "a device does not receive the hub's messages",
        f"{INSTALL_ACL_ADVICE}; {CLUSTER_ADVICE}",
    ),
    "other-topics": CheckTexts(
        "a device cannot read another device's topics",
        "a device can read another device's topics",
        EXCLUSIVE_ACL_ADVICE,
    ),
    "report": CheckTexts(
        "a device's report reaches the hub",
        "a device's report does not reach the hub",
        f"{INSTALL_ACL_ADVICE}; {CLUSTER_ADVICE}",
    ),
    "forged-report": CheckTexts(
        "a device cannot publish as another device",
        "a device can publish as another device",
        EXCLUSIVE_ACL_ADVICE,
    ),
    "second-connection": CheckTexts(
        "the broker closes a client's old connection when the client connects again",
        "a client can connect twice, so revoked devices cannot be disconnected",
        "allow one session for each client id: allow_multiple_sessions = off (VerneMQ)",
    ),
    "second-machine": CheckTexts(
        "a client is connected to one broker machine at a time",
        "a client can connect to two broker machines, so revoked devices cannot be disconnected",
        CLUSTER_ADVICE,
    ),
    "client-id": CheckTexts(
        "a device cannot use another client's id",
        "a device can use another client's id, and so disconnect any client",
        CLIENT_ID_ADVICE,
    ),
    "capitals": CheckTexts(
        "the broker cannot mistake a device's user name for the hub's",
        "the broker ignores case in user names, so device 'hub' has the hub's permissions",
        "run `edgectl node revoke hub`, then enrol that device under another name",
    ),
    "large-message": CheckTexts(
        "the broker delivers a message of 1 MiB",
        "a message of 1 MiB does not arrive, so large deployments cannot reach devices",
        "allow 2 MiB messages: max_packet_size (Mosquitto, EMQX), max_message_size (VerneMQ), "
        "max_payload_size (ejabberd), max-packet-size (HiveMQ)",
    ),
    "last-will": CheckTexts(
        "the hub is notified when a device's connection breaks",
        "the broker sends no MQTT last will, so disconnected devices still appear online",
        f"allow MQTT last will messages, and {INSTALL_ACL_ADVICE}",
    ),
    "retained": CheckTexts(
        "the broker keeps retained MQTT messages",
        "retained messages are missing, so new dashboards show incomplete data",
        "check the broker settings max_queued_messages (Mosquitto), retainer.enable (EMQX), "
        "max_online_messages (VerneMQ), "
        "match_retained_limit (ejabberd), retained-messages (HiveMQ)",
        "warning",
    ),
    "queue": CheckTexts(
        "messages for offline clients are queued",
        "the broker drops messages while the hub is down or busy, so device events are lost",
        "queue six messages per device: max_queued_messages (Mosquitto), "
        "max_mqueue_len (EMQX), max_offline_messages (VerneMQ), max_queue (ejabberd), "
        "max-queue-size (HiveMQ)",
        "warning",
    ),
}


def check_result(name: str, detail: str, *, passed: bool) -> BrokerCheck:
    """Return the result of a check; ``detail`` is an optional observation."""
    texts = MESSAGES[name]
    suffix = f": {detail}" if detail else ""
    if passed:
        return BrokerCheck(name=name, level="ok", text=texts.passed + suffix)
    text = texts.failed + suffix
    return BrokerCheck(name=name, level=texts.level, text=text, advice=texts.advice)


def inconclusive_result(name: str, why: str) -> BrokerCheck:
    """Return a warning for a check that could not be completed."""
    text = f"cannot check whether {MESSAGES[name].passed}: {why}"
    advice = "fix the broker's other problems, then run the checks again"
    return BrokerCheck(name=name, level="warning", text=text, advice=advice)
