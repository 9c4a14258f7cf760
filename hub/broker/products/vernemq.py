"""Configuration for VerneMQ, written from its manual.

VerneMQ does not log a client in by certificate alone, and has no setting that ties the
client id to the user name. A short Lua script does both.
"""

from collections.abc import Iterator, Mapping

from hub.broker.mosquitto_config import CA_FILE, CERT_FILE, CRL_FILE, KEY_FILE, BrokerLimits
from hub.broker.products import grants
from hub.broker.products.grants import ExternalBroker

CONFIG_FILE = "tutti-vernemq.conf"
RULES_FILE = "tutti.acl"
SCRIPT_FILE = "tutti.lua"

CONFIG_TEMPLATE = """\
# Add this to vernemq.conf, and remove every listener.tcp and listener.ws from it:
# without client certificates, any client could claim to be the hub.
listener.ssl.tutti = 0.0.0.0:{at.port}
listener.ssl.tutti.allowed_protocol_versions = 4,5
listener.ssl.tutti.tls_version = tlsv1.3
listener.ssl.tutti.cafile = {at.folder}/{ca}
listener.ssl.tutti.certfile = {at.folder}/{certificate}
listener.ssl.tutti.keyfile = {at.folder}/{key}
listener.ssl.tutti.crlfile = {at.folder}/{crl}
listener.ssl.tutti.require_certificate = on
listener.ssl.tutti.use_identity_as_username = on
listener.ssl.tutti.max_connections = {limits.connections_max}

allow_anonymous = off
plugins.vmq_passwd = off
plugins.vmq_diversity = on
vmq_diversity.tutti.file = {at.folder}/{script}
plugins.vmq_acl = on
vmq_acl.acl_file = {at.folder}/{rules}

max_message_size = {limits.packet_max}
max_online_messages = {limits.queued_max}
max_offline_messages = {limits.queued_max}

allow_register_during_netsplit = on
allow_publish_during_netsplit = on
allow_subscribe_during_netsplit = on
allow_unsubscribe_during_netsplit = on
"""
LUA_AUTH_SCRIPT = """\
-- TLS has checked the certificate, and the user name is the name in it.
function is_itself(client)
    return client.username ~= nil and client.username == client.client_id
end

auth_on_register = is_itself
auth_on_register_m5 = is_itself
hooks = {auth_on_register = is_itself, auth_on_register_m5 = is_itself}
"""


def render_files(broker: ExternalBroker) -> Mapping[str, str]:
    """Return VerneMQ's configuration files by name."""
    config = CONFIG_TEMPLATE.format(
        at=broker,
        ca=CA_FILE,
        certificate=CERT_FILE,
        key=KEY_FILE,
        crl=CRL_FILE,
        rules=RULES_FILE,
        script=SCRIPT_FILE,
        limits=BrokerLimits(),
    )
    return {CONFIG_FILE: config, RULES_FILE: "".join(_rules(broker)), SCRIPT_FILE: LUA_AUTH_SCRIPT}


def _rules(broker: ExternalBroker) -> Iterator[str]:
    for grant in grants.list_topic_permissions(broker):
        if grant.user:
            yield f"user {grant.user}\n"
        kind = "topic" if grant.user else "pattern"
        yield from (f"{kind} read {topic}\n" for topic in grant.reads)
        yield from (f"{kind} write {topic}\n" for topic in grant.writes)
