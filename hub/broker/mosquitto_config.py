"""Renders Mosquitto's configuration file and access control list (ACL).

- Only TLS 1.3 with a client certificate from the fleet's CA is accepted. The CN is both
  user name and client id, so no client can take over another's session.
- The ACL uses patterns instead of listing devices. It changes only when a dashboard
  does, so enrolling 10,000 devices needs no reload.
- Every resource that one client could exhaust has a limit. A device may retain one
  message per topic, so its topics are listed individually. Mesh and workload metric
  topics need wildcards, and Mosquitto cannot forbid retained messages there:
  ``memory_limit`` is the only bound.
- A value that does not fit on one line of the file is rejected.

Each dashboard (``view.<name>``) has its own certificate and reads telemetry and status.
A shared certificate would not work, because two connections with the same name close
each other.
"""

from collections.abc import Iterable

from msgspec import Struct

from edge import names, topics
from edge.errors import ConfigError
from edge.names import FleetName
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from edge.util.units import MIB

CA_FILE = "ca.pem"
CERT_FILE = "server.pem"
KEY_FILE = "server.key"
CRL_FILE = "crl.pem"
ACL_FILE = "acl"
CONFIG_FILE = "mosquitto.conf"
STATE_FOLDER = "state"  # the only folder the broker writes to
DATABASE_FILE = "mosquitto.db"

TEMPLATE = """\
# Written by edge-hub whenever it starts the broker; edits are lost.
{account}log_dest stderr
log_timestamp false
log_type error
log_type warning
log_type notice
log_type information
connection_messages false

allow_anonymous {allow_anonymous}
acl_file {folder}/{acl}
set_tcp_nodelay true
sys_interval 0

max_packet_size {limits.packet_max}
max_keepalive {limits.keepalive_max}
max_queued_messages {limits.queued_max}
max_queued_bytes {limits.queued_bytes_max}
memory_limit {limits.memory_max}
persistent_client_expiration 1d

persistence true
persistence_location {folder}/{state}/
persistence_file {database}
autosave_interval {limits.save_interval}

listener {port}{address}
max_connections {limits.connections_max}
max_qos 1
tls_version tlsv1.3
cafile {folder}/{ca}
certfile {folder}/{certificate}
keyfile {folder}/{key}
crlfile {folder}/{crl}
require_certificate true
use_identity_as_username true
use_username_as_clientid true
"""

# Relative to ``edge/v1/<fleet>/``; %u is the CN of the client's certificate.
DEVICE_READ_TOPICS = (
    "fleet/#",
    "nodes/%u/desired",
    "nodes/%u/plan",
    "nodes/%u/wanted",
    "nodes/%u/secrets",
    "nodes/%u/call",
    "nodes/%u/stored",
    "nodes/%u/mesh/#",
)
DEVICE_WRITE_TOPICS = (
    "nodes/%u/report",
    "nodes/%u/status",
    "nodes/%u/event",
    "nodes/%u/documents",
    "nodes/%u/answer",
    "nodes/%u/telemetry/system",
    "nodes/%u/telemetry/past",
    "nodes/%u/telemetry/series",
    "nodes/%u/telemetry/workload/+/+",
    "nodes/+/mesh/%u",
)
DASHBOARD_READ_TOPICS = (
    "nodes/+/status",
    "nodes/+/versions",
    "nodes/+/telemetry/#",
    "alerts/+",
    "series/+",
)


class BrokerLimits(Struct, frozen=True, kw_only=True):
    """A broker's resource limits; the defaults fit 10,000 devices in 512 MiB."""

    connections_max: int = 12_000
    packet_max: int = 2 * MIB
    """Largest MQTT packet in bytes: twice the hub's largest message (`envelope.BUNDLE_MAX`)."""
    keepalive_max: int = 3600
    """Seconds that a connection may be idle before the broker closes it."""
    queued_max: int = 72_000
    """Maximum messages queued per client: six for each of 12,000 devices.

    After a restart the hub receives each device's retained report and status, its last will, and
    its new messages.
    """
    queued_bytes_max: int = 128 * MIB
    memory_max: int = 512 * MIB
    """Memory limit for all messages, in bytes. Above it, publishing clients are disconnected."""
    save_interval: int = 300
    """Seconds between saves of the retained messages.

    Saving is only a convenience: hub and devices republish whatever a killed broker
    lost.
    """


class BrokerSettings(Struct, frozen=True, kw_only=True):
    """The broker's listen address and the folder with all its files."""

    folder: str
    """Absolute path of the folder that holds the broker's files and nothing else."""
    port: int = 8883
    address: str = ""
    """The IP address to listen on. Empty means all addresses."""
    keeps_root: bool = False
    """Whether Mosquitto keeps running as root, needed if no other user can access its folder."""
    is_builtin: bool = False
    """Whether the hub runs the broker, which then has no other listeners."""
    limits: BrokerLimits = BrokerLimits()


def render_config(settings: BrokerSettings) -> str:
    """Render ``mosquitto.conf``; raise `ConfigError` if a value is not printable on one line."""
    return TEMPLATE.format(
        account="user root\n" if settings.keeps_root else "",
        # The listener requires a certificate either way. With "false", a reload of Mosquitto 2.0
        # disconnects sessions that are already offline. They then miss messages, and leave a
        # dangling pointer that crashes the broker or keeps disconnecting another client.
        allow_anonymous="true" if settings.is_builtin else "false",
        folder=_check_single_line(settings.folder, "folder"),
        acl=ACL_FILE,
        limits=settings.limits,
        state=STATE_FOLDER,
        database=DATABASE_FILE,
        port=settings.port,
        address=f" {_check_single_line(settings.address, 'address')}" if settings.address else "",
        ca=CA_FILE,
        certificate=CERT_FILE,
        key=KEY_FILE,
        crl=CRL_FILE,
    )


def render_acl(fleet: FleetName, viewers: Iterable[str] = ()) -> str:
    """Render Mosquitto's ACL. ``viewers`` names the read-only clients, without ``view.``.

    The ACL's per-device patterns apply to every user. For the hub and read-only clients they grant
    only unused topics, because no device can have those names.
    """
    root = f"{topics.root(_check_name(fleet, 'fleet'))}/"
    discovery = f"{topics.HOME_ASSISTANT}/#"
    lines = [f"user {names.HUB_IDENTITY}", f"topic readwrite {root}#"]
    lines += [f"topic write {discovery}"]
    for viewer in sorted(set(viewers)):
        lines += ["", f"user {READ_ONLY_CLIENT_PREFIX}{_check_name(viewer, 'dashboard')}"]
        lines += [f"topic read {root}{topic}" for topic in DASHBOARD_READ_TOPICS]
        lines += [f"topic read {discovery}"]
    lines += ["", *(f"pattern read {root}{topic}" for topic in DEVICE_READ_TOPICS)]
    lines += [f"pattern write {root}{topic}" for topic in DEVICE_WRITE_TOPICS]
    return "\n".join(lines) + "\n"


def _check_name(name: str, kind: str) -> FleetName:
    if not names.is_name(name):
        raise ConfigError(f"cannot write rules for {kind} {name!r}: {names.NAME_RULE}")
    return FleetName(name)


def _check_single_line(value: str, kind: str) -> str:
    if not value.isprintable() or value != value.strip():
        problem = f"cannot use the {kind} {value!r} in mosquitto.conf"
        raise ConfigError(f"{problem}: use printable characters and no leading or trailing spaces")
    return value
