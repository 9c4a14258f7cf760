"""Configuration for EMQX 5, written from its manual. It cannot load a CRL file."""

import json
from collections.abc import Iterator, Mapping

from hub.broker.mosquitto_config import CA, CERTIFICATE, KEY, MIB, Limits
from hub.broker.products import grants
from hub.broker.products.grants import Installation

CONFIG, RULES = "tutti-emqx.conf", "tutti-acl.conf"

SETTINGS = """\
# Add this to emqx.conf.
# On a listener without client certificates, any client could claim to be the hub.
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


def texts(broker: Installation) -> Mapping[str, str]:
    """Return EMQX's configuration files by name."""
    config = SETTINGS.format(
        at=broker,
        ca=CA,
        certificate=CERTIFICATE,
        key=KEY,
        rules=RULES,
        limits=Limits(),
        megabytes=Limits().packet_max // MIB,
    )
    return {CONFIG: config, RULES: "".join(_rules(broker))}


def _rules(broker: Installation) -> Iterator[str]:
    for grant in grants.of(broker, "${username}"):
        subject = f'{{username, "{grant.user}"}}' if grant.user else "all"
        for verb, topics in (("subscribe", grant.reads), ("publish", grant.writes)):
            for topic in topics:
                yield f"{{allow, {subject}, {verb}, {json.dumps([topic])}}}.\n"
    yield "{deny, all}.\n"
