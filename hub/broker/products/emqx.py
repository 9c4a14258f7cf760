"""What EMQX 5 is told, by its manual. It takes no revocation list from a file."""

import json
from collections.abc import Iterator, Mapping

from hub.broker.mosquitto_config import CA, CERTIFICATE, KEY, MIB, Limits
from hub.broker.products import grants
from hub.broker.products.grants import Installation

CONFIG, RULES = "tutti-emqx.conf", "tutti-acl.conf"

SETTINGS = """\
# Add this to emqx.conf.
# At a listener that asks for no certificate, anybody could call itself the hub.
listeners.tcp.default.enable = false
listeners.ws.default.enable = false
listeners.wss.default.enable = false
listeners.ssl.default {{
  bind = "0.0.0.0:{at.port}"
  ssl_options {{
    cacertfile = "{at.folder}/{ca}"
    certfile = "{at.folder}/{certificate}"
    keyfile = "{at.folder}/{key}"
    versions = ["tlsv1.3"]
    verify = verify_peer
    fail_if_no_peer_cert = true
  }}
}}
mqtt {{
  peer_cert_as_username = cn
  peer_cert_as_clientid = cn
  max_packet_size = {megabytes}MB
  max_mqueue_len = {limits.queued_max}
  mqueue_store_qos0 = false
}}
retainer.max_payload_size = {megabytes}MB
authorization {{
  no_match = deny
  deny_action = ignore
  sources = [{{type = file, enable = true, path = "{at.folder}/{rules}"}}]
}}
"""


def texts(at: Installation) -> Mapping[str, str]:
    """Return its files by name."""
    told = SETTINGS.format(
        at=at,
        ca=CA,
        certificate=CERTIFICATE,
        key=KEY,
        rules=RULES,
        limits=Limits(),
        megabytes=Limits().packet_max // MIB,
    )
    return {CONFIG: told, RULES: "".join(_rules(at))}


def _rules(at: Installation) -> Iterator[str]:
    for each in grants.of(at, "${username}"):
        who = f'{{username, "{each.user}"}}' if each.user else "all"
        for verb, topics in (("subscribe", each.reads), ("publish", each.writes)):
            for topic in topics:
                yield f"{{allow, {who}, {verb}, {json.dumps([topic])}}}.\n"
    yield "{deny, all}.\n"
