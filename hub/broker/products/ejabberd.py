"""Configuration for ejabberd, which has no CRL support and ignores case in names."""

import json
from collections.abc import Iterable, Mapping

from hub.broker.mosquitto_config import CA_FILE, CERT_FILE, KEY_FILE, BrokerLimits
from hub.broker.products import grants
from hub.broker.products.grants import ExternalBroker

CONFIG_FILE = "ejabberd.yml"
RULES_FILE = "tutti-rules.yml"
ERLANG_NET_TICKTIME_SECONDS = 8
"""Seconds until an unresponsive ejabberd node counts as down. Logins block until then."""

CONFIG_TEMPLATE = """\
hosts: [localhost]
loglevel: warning
net_ticktime: {tick_time}
acme: {{auto: false}}
ca_file: "{folder}/{ca}"
c2s_cafile: "{folder}/{ca}"
certfiles: ["{folder}/{certificate}", "{folder}/{key}"]
include_config_file: "{folder}/{rules}"
listen:
  - module: mod_mqtt
    ip: "{address}"
    port: {port}
    backlog: 1024
    tls: true
    tls_verify: true
    max_payload_size: {limits.packet_max}
    max_fsm_queue: {limits.queued_max}
"""
ACL_RULES_TEMPLATE = """\
modules:
  mod_mqtt:
    max_queue: {limits.queued_max}
    match_retained_limit: {limits.queued_max}
    max_topic_depth: 12
    session_expiry: 1 hour
    access_subscribe:
{reads}
    access_publish:
{writes}
"""


def render_files(broker: ExternalBroker) -> Mapping[str, str]:
    """Return ejabberd's configuration files by name."""
    allowed = grants.list_topic_permissions(broker)
    rules = ACL_RULES_TEMPLATE.format(
        limits=BrokerLimits(),
        reads=_rules((topic, e.user) for e in allowed for topic in e.reads),
        writes=_rules((topic, e.user) for e in allowed for topic in e.writes),
    )
    return {CONFIG_FILE: render_config(broker.folder, broker.port), RULES_FILE: rules}


def render_config(folder: str, port: int, address: str = "::") -> str:
    """Render the configuration of one cluster node whose files are in ``folder``."""
    return CONFIG_TEMPLATE.format(
        folder=folder,
        ca=CA_FILE,
        certificate=CERT_FILE,
        key=KEY_FILE,
        rules=RULES_FILE,
        address=address,
        port=port,
        tick_time=ERLANG_NET_TICKTIME_SECONDS,
        limits=BrokerLimits(),
    )


def _rules(pairs: Iterable[tuple[str, str]]) -> str:
    """Render one line per topic, listing the users allowed to use it."""
    users: dict[str, list[object]] = {}
    for topic, user in pairs:
        subject = {"user": user.lower()} if user else "all"
        users.setdefault(topic, []).append({"allow": subject})
    return "\n".join(f'      "{t}": {json.dumps(subject)}' for t, subject in users.items())
