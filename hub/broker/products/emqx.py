"""Configuration for EMQX 5, written from its manual. It cannot load a CRL file."""

import json
from collections.abc import Iterator, Mapping

from edge.util.units import MIB
from hub.broker.mosquitto_config import CA_FILE, CERT_FILE, KEY_FILE, BrokerLimits
from hub.broker.products import grants
from hub.broker.products.grants import ExternalBroker

CONFIG_FILE = "tutti-emqx.conf"
RULES_FILE = "tutti-acl.conf"

CONFIG_TEMPLATE = """\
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
# By default EMQX disconnects a client with 1,000 waiting messages or 32 MB, which the hub
# exceeds when a large fleet reports at once.
force_shutdown {{
  max_mailbox_size = {limits.queued_max}
  max_heap_size = 1GB
}}
retainer.max_payload_size = {megabytes}MB
authorization {{
  no_match = deny
  deny_action = ignore
  sources = [{{type = file, enable = true, path = "{at.folder}/{rules}"}}]
}}
"""


def render_files(broker: ExternalBroker) -> Mapping[str, str]:
    """Return EMQX's configuration files by name."""
    config = CONFIG_TEMPLATE.format(
        at=broker,
        ca=CA_FILE,
        certificate=CERT_FILE,
        key=KEY_FILE,
        rules=RULES_FILE,
        limits=BrokerLimits(),
        megabytes=BrokerLimits().packet_max // MIB,
    )
    return {CONFIG_FILE: config, RULES_FILE: "".join(_rules(broker))}


def _rules(broker: ExternalBroker) -> Iterator[str]:
    for grant in grants.list_topic_permissions(broker, "${username}"):
        subject = f'{{username, "{grant.user}"}}' if grant.user else "all"
        for verb, topics in (("subscribe", grant.reads), ("publish", grant.writes)):
            for topic in topics:
                yield f"{{allow, {subject}, {verb}, {json.dumps([topic])}}}.\n"
    yield "{deny, all}.\n"
