"""Hub settings, read from ``hub.toml`` in the state folder, ``EDGE_HUB_*`` and flags.

Values are validated once, here. `hub.cli` reports unknown variables.
"""

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from urllib.parse import urlsplit

from edge.errors import ConfigError
from edge.names import COUNTER_MAX, HOST_SPELLING
from edge.util import files
from edge.util.settings import (
    FILE_BYTES_MAX,
    PORT_MAX,
    SettingsReader,
    invalid_setting_error,
    parse_number,
)
from edge.util.text_utils import format_host_for_url
from edge.util.units import DAY, GIB, HOUR, MIB, try_parse_size

SETTINGS_FILE = "hub.toml"
DEFAULT_STATE_FOLDER = Path("/var/lib/tutti-hub")
ENV_PREFIX = "EDGE_HUB_"
API_PORT = 8443
BROKER_PORT = 8883
HTTPS_PORT = 443
RELAY_PORT = 8500
LOOPBACK = ("localhost", "127.0.0.1")
ANY_IPV4, ANY_IPV6 = "0.0.0.0", "::"  # noqa: S104 - compared, not bound
POSTGRES_SCHEMES = ("postgresql://", "postgres://")
WILDCARD_HOSTS = frozenset({"", ANY_IPV4})
DEFAULT_BLOBS_MAX = 20 * GIB
DEFAULT_METRICS_RETENTION = 30.0 * DAY
DEFAULT_METRICS_MAX_SIZE = 2 * GIB
RELAY_OFF = "off"
TRUE_WORDS = frozenset({"true", "yes", "1", "on"})
FALSE_WORDS = frozenset({"false", "no", "0", "off"})


@dataclass(frozen=True, slots=True, kw_only=True)
class HostPort:
    """A host and a port; an empty host listens on all addresses."""

    host: str
    port: int

    @property
    def local_host(self) -> str:
        """Return the host at which this machine reaches its own listener."""
        return LOOPBACK[1] if self.host in WILDCARD_HOSTS else self.host


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The hub's settings. Every setting has a default."""

    state: Path = DEFAULT_STATE_FOLDER
    """Folder with the keys, the database and the broker's files. Back it up."""
    url: str = ""
    """``https://host:port`` at which devices and operators reach the hub.

    Defaults to this machine's DNS name or, without one, its most likely reachable
    address.
    """
    listen: str = ""
    """Where the API listens: ``address``, ``address:port`` or ``:port``.

    Defaults to all addresses, port 8443. ``0.0.0.0`` means all IPv4 addresses, and ``::`` means all
    IPv4 and IPv6 addresses.
    """
    broker: str = ""
    """The ``mqtts://host:port`` URL at which devices reach the MQTT broker.

    Defaults to the built-in broker on this machine. If you set ``broker`` but not ``mosquitto``,
    the hub uses an external broker instead of starting one.
    """
    mosquitto: tuple[str, ...] = ()
    """Command that starts the built-in broker, with any leading arguments.

    Defaults to Debian's Mosquitto.
    """
    broker_listen: str = ""
    """Where the built-in MQTT broker listens: ``address``, ``address:port`` or ``:port``."""
    database: str = ""
    """URL of a PostgreSQL database (``postgresql://user@host/name``), which hubs may share.

    Defaults to SQLite in the state folder. To switch to another database, run `edge-hub
    move-database`.
    """
    hosts: tuple[str, ...] = ()
    """Additional host names and addresses for the server certificate."""
    announce: bool = True
    """Whether to announce the hub on the LAN by mDNS."""
    dashboard: str = ""
    """The ``https://name:port`` URL of the shared dashboard, for phones and wall displays.

    The hub serves the shared dashboard with a TLS certificate that you install with `edge-hub
    certificate`. If empty, the dashboard is available only through `edgectl dashboard`.
    """
    relay: str = ""
    """The public ``host:port`` of the hub's UDP relay, which carries traffic between sites.

    The relay uses a range of UDP ports that starts at this port. The relay's address defaults to
    the host name in the hub's ``url`` setting, with port 8500. With ``off``, containers cannot
    connect to other sites.
    """
    certificate_days: float = 90.0
    """Lifetime of device certificates, in days.

    A shorter lifetime limits the use of a stolen certificate. A device renews its certificate after
    two thirds of the certificate's lifetime, and can renew even a long-expired certificate.
    """
    audit_days: float = 400.0
    """How many days the hub keeps an entry of the audit log.

    Only the time for which a hub runs is counted, so a wrong clock deletes nothing.
    """
    blobs_max: int = DEFAULT_BLOBS_MAX
    """The most disk space for the images that the hub stores, such as ``"20GiB"``.

    At this limit, or with only 1 GiB of disk space left, the hub deletes cached deltas and then
    refuses uploads.
    """
    metrics_retention: float = DEFAULT_METRICS_RETENTION
    """How long the hub keeps application metrics, such as ``"30d"``; at least an hour."""
    metrics_max_size: int = DEFAULT_METRICS_MAX_SIZE
    """The most disk space for application metrics, such as ``"2GiB"``.

    At this limit, the hub deletes the oldest points and raises an alert.
    """
    remote_write_url: str = ""
    """Where the hub sends application metrics by Prometheus remote write.

    For example, ``http://prometheus:9090/api/v1/write``.
    """
    remote_write_headers_file: str = ""
    """A file of ``Name: value`` HTTP headers for remote write, relative to the state folder."""
    remote_write_ca_file: str = ""
    """A PEM file with the CAs of the remote write receiver, relative to the state folder."""
    shared_port: int = 0
    """The port on which HAProxy serves both the API and the broker, usually 443; 0 for none.

    `edge-hub install --shared-port 443` sets it, and installs HAProxy. The hub then also listens on
    127.0.0.1, one port above the API's, for HAProxy's connections.
    """

    @property
    def has_builtin_broker(self) -> bool:
        """Return whether the hub runs the broker as a child process."""
        return not self.broker or bool(self.mosquitto)

    @property
    def api_address(self) -> HostPort:
        """Return where the API listens."""
        return parse_host_port(self.listen, API_PORT)

    @property
    def routed_api_address(self) -> HostPort | None:
        """Return the address at which the API listens for HAProxy; None without a shared port.

        Connections to it name their client by the PROXY protocol, so it is always on loopback.
        """
        if not self.shared_port:
            return None
        return HostPort(host=LOOPBACK[1], port=self.api_address.port + 1)

    @property
    def builtin_broker_address(self) -> HostPort:
        """Return where the built-in broker listens; by default on the API's host."""
        if self.broker_listen:
            return parse_host_port(self.broker_listen, BROKER_PORT)
        if self.broker:
            return HostPort(host="", port=parse_broker_url(self.broker).port)
        return HostPort(host=self.api_address.host, port=BROKER_PORT)

    @property
    def broker_address(self) -> HostPort:
        """Return the address that the hub uses to connect to the broker."""
        if self.broker:
            return parse_broker_url(self.broker)
        builtin = self.builtin_broker_address
        return HostPort(host=builtin.local_host, port=builtin.port)

    @property
    def broker_url(self) -> str:
        """Return the URL that devices use to connect to the broker."""
        if self.broker:
            return self.broker
        host = urlsplit(self.url).hostname or ""
        return f"mqtts://{format_host_for_url(host)}:{self.builtin_broker_address.port}"

    @property
    def relay_address(self) -> HostPort | None:
        """Return the address of the UDP relay between sites, or None if the relay is off.

        An empty host means the API's host.
        """
        if self.relay == RELAY_OFF:
            return None
        address = parse_host_port(self.relay, RELAY_PORT)
        if not re.search(HOST_SPELLING, address.host):
            raise ConfigError(f"cannot use relay = {self.relay!r}: write host:port")
        return HostPort(host="", port=address.port) if address.host in WILDCARD_HOSTS else address

    def listen_addresses(self, local: tuple[str, ...]) -> tuple[str, ...]:
        """Return the IP addresses on which the API listens, given this machine's (``local``)."""
        if self.api_address.host == ANY_IPV4:
            return tuple(each for each in local if ":" not in each)
        return (self.api_address.host,) if self.api_address.host else local

    def certificate_names(self, local: tuple[str, ...]) -> tuple[str, ...]:
        """Return the host names and addresses for the server certificate.

        ``local`` lists this machine's addresses.
        """
        urls = (urlsplit(url).hostname or "" for url in (self.url, self.broker_url))
        names = (*LOOPBACK, *urls, *self.listen_addresses(local), *self.hosts)
        return tuple(dict.fromkeys(each for each in names if each))


def load(
    environ: Mapping[str, str], flags: Mapping[str, object], content: bytes | None = None
) -> Settings:
    """Load the hub's settings; raise `ConfigError` naming the source of an invalid value.

    ``content`` is used in place of the folder's ``hub.toml``; None reads that file.
    """
    overrides = SETTINGS_READER.read_overrides(environ, flags)
    path = overrides.get("state", DEFAULT_STATE_FOLDER) / SETTINGS_FILE
    if content is None:
        content = files.read(path, at_most=FILE_BYTES_MAX) or b""
    settings = Settings(**(SETTINGS_READER.read_file(path, content) | overrides))
    _check_shared_port(settings)
    return settings


def _check_shared_port(settings: Settings) -> None:
    """Raise `ConfigError` if a port that HAProxy needs is also another port of the hub."""
    routed = settings.routed_api_address
    if routed is None:
        return
    ports = {"listen": settings.api_address.port}
    if settings.has_builtin_broker:
        ports["broker_listen"] = settings.builtin_broker_address.port
    if settings.dashboard:
        ports["dashboard"] = urlsplit(settings.dashboard).port or HTTPS_PORT
    problem = f"cannot use shared_port = {settings.shared_port}"
    for key, port in ports.items():
        if port in {settings.shared_port, routed.port}:
            raise ConfigError(f"{problem}: the router needs port {port}; give `{key}` another port")
    if routed.port == settings.shared_port or routed.port > PORT_MAX:
        advice = "give `listen` another port"
        raise ConfigError(f"{problem}: the hub needs the port above the API's; {advice}")


def render_toml(settings: Settings) -> str:
    """Return a ``hub.toml`` with the settings that differ from the defaults."""
    defaults = Settings()
    changed = (key for key in SETTING_KEYS if getattr(settings, key) != getattr(defaults, key))
    return "".join(f"{k} = {_to_toml(getattr(settings, k))}\n" for k in changed if k != "state")


def replace_in_toml(content: bytes, key: str, settings: Settings) -> bytes:
    """Return a ``hub.toml`` with one key's value from ``settings``, and other lines unchanged."""
    other_lines = (
        line + b"\n"
        for line in content.removeprefix(b"\xef\xbb\xbf").splitlines()
        if line.partition(b"=")[0].strip(b" \t\"'") != key.encode()
    )
    return b"".join(other_lines) + render_toml(Settings(**{key: getattr(settings, key)})).encode()


def format_edge_hub_command(verb: str, state: Path) -> str:
    """Return the shell command that runs ``edge-hub VERB`` on a state folder."""
    where = () if state == DEFAULT_STATE_FOLDER else ("--state", str(state))
    return shlex.join(("edge-hub", verb, *where))


def parse_host_port(text: str, port: int) -> HostPort:
    """Parse ``address``, ``address:port`` or ``:port``, using ``port`` if the text has none."""
    is_bare_ipv6 = text.count(":") > 1 and not text.startswith("[")
    host, number = _split_address(f"//[{text}]" if is_bare_ipv6 else f"//{text}", text)
    if number is not None and not 0 < number <= PORT_MAX:
        raise ConfigError(f"cannot use the address {text!r}: invalid port")
    # Mosquitto would treat `::` as IPv6 only, and the hub could no longer reach it.
    return HostPort(host="" if host == ANY_IPV6 else host, port=number or port)


def parse_broker_url(url: str) -> HostPort:
    """Return the host and port of a broker URL."""
    host, port = _split_address(url, url)
    return HostPort(host=host, port=port or BROKER_PORT)


def parse_database_url(text: object, source: str) -> str:
    """Return a validated database URL, or "" for SQLite; raise `ConfigError`.

    The error never quotes the URL: a malformed one may have its password anywhere.
    """
    if text in ("", "sqlite"):
        return ""
    if not isinstance(text, str) or not text.startswith(POSTGRES_SCHEMES):
        advice = "write postgresql://USER@HOST/NAME, or sqlite"
    elif not text.isprintable():
        advice = "remove the line break or control character from the database URL"
    elif text.partition("?")[0].count("@") > 1 or re.search(r"://[^@?]*/[^?]*@", text):
        advice = "URL-encode the user name and password: %40 for @ and %2F for /"
    else:
        return text
    raise ConfigError(f"cannot use the database in {source}: {advice}")


def redact_database_url(url: str) -> str:
    """Return a database URL without its password and options, safe for logs."""
    bare = re.split(r"[?& ]?\w*password=", url)[0]
    return re.sub(r"(://[^:@/]*):.*@", r"\1@", bare).partition("?")[0]


def _split_address(url: str, original: str) -> tuple[str, int | None]:
    """Return the host and port of a URL. ``original`` is the user's input, for error messages."""
    try:
        parts = urlsplit(url)
        return parts.hostname or "", parts.port
    except ValueError as error:
        raise ConfigError(f"cannot use the address {original!r}: {error}") from error


def _parse_value(key: str, value: object, source: str) -> object:  # noqa: PLR0911 - one per type
    match key:
        case "state":
            return Path(str(value)).absolute()
        case "mosquitto" | "hosts":
            return _parse_words(key, value, source)
        case "database":
            return parse_database_url(value, source)
        case "announce":
            return _parse_flag(value, source)
        case "shared_port":
            return _parse_port(key, value, source)
        case "metrics_retention":
            return _parse_retention(key, value, source)
        case "blobs_max" | "metrics_max_size":
            return _parse_size(key, value, source)
        case "certificate_days" | "audit_days":
            return _parse_days(key, value, source)
    if not isinstance(value, str) or not value.isprintable():
        raise invalid_setting_error(key, value, source, "expected a string")
    return _parse_text(key, value, source)


def _parse_text(key: str, value: str, source: str) -> str:
    if key in {"url", "broker", "dashboard"}:
        return _parse_url(key, value, source)
    if key == "remote_write_url" and value:
        _check_remote_write_url(value, source)
    if key.startswith("remote_write_"):
        return value
    if value != RELAY_OFF or key != "relay":
        parse_host_port(value, API_PORT)
    return value


def _parse_url(key: str, value: str, source: str) -> str:
    scheme = "mqtts" if key == "broker" else "https"
    text = value.rstrip("/")
    try:
        parts = urlsplit(text)
        is_valid = parts.scheme == scheme and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if value and (not is_valid or text != f"{parts.scheme}://{parts.netloc}"):
        raise invalid_setting_error(key, value, source, f"write {scheme}://host:port")
    return text


def _check_remote_write_url(url: str, source: str) -> None:
    """The error never quotes the URL, which may contain a password."""
    try:
        parts = urlsplit(url)
        is_valid = bool((parts.hostname or "").encode("idna")) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not re.fullmatch(r"https?://[!-~]+", url):
        advice = "write a URL such as http://prometheus:9090/api/v1/write"
    elif parts.username is not None:
        advice = "move the login to an Authorization header in remote_write_headers_file"
    else:
        return
    raise ConfigError(f"cannot use remote_write_url in {source}: {advice}")


def _parse_words(key: str, value: object, source: str) -> tuple[str, ...]:
    if isinstance(value, str):
        return tuple(shlex.split(value))
    if isinstance(value, list) and all(isinstance(each, str) for each in value):
        return tuple(value)
    raise invalid_setting_error(key, value, source, "expected a list of strings")


def _parse_flag(value: object, source: str) -> bool:
    word = str(value).lower()
    if word not in TRUE_WORDS | FALSE_WORDS:
        raise invalid_setting_error("announce", value, source, "write true or false")
    return word in TRUE_WORDS


def _parse_port(key: str, value: object, source: str) -> int:
    if not re.fullmatch(r"[0-9]{1,5}", str(value)) or int(str(value)) > PORT_MAX:
        raise invalid_setting_error(key, value, source, "write a port such as 443, or 0 for none")
    return int(str(value))


def _parse_days(key: str, value: object, source: str) -> float:
    days = parse_number(value)
    if days <= 0.0:
        advice = "expected a positive number of days"
        raise invalid_setting_error(key, value, source, advice)
    return days


def _parse_size(key: str, value: object, source: str) -> int:
    text = str(value)
    size = int(text) if re.fullmatch(r"[0-9]{1,18}", text) else try_parse_size(text)
    if size is None or not MIB <= size <= COUNTER_MAX:
        advice = 'write a size of at least 1MiB, such as "20GiB"'
        raise invalid_setting_error(key, value, source, advice)
    return size


def _parse_retention(key: str, value: object, source: str) -> float:
    match = re.fullmatch(r"([0-9]{1,5})([hd])", str(value))
    seconds = int(match[1]) * {"h": HOUR, "d": DAY}[match[2]] if match else parse_number(value)
    if seconds < HOUR:
        raise invalid_setting_error(key, value, source, 'write hours or days, such as "30d"')
    return float(seconds)


def _to_toml(value: object) -> str:
    """Format a setting's value as TOML. Strings must not contain control characters."""
    match value:
        case bool():
            return str(value).lower()
        case tuple():
            return f"[{', '.join(_to_toml(each) for each in value)}]"
        case str():
            escaped = value.replace("\\", "\\\\").replace('"', '\\"')
            return f'"{escaped}"'
        case _:
            return str(value)


SETTING_KEYS = tuple(each.name for each in fields(Settings))
SETTINGS_READER = SettingsReader(ENV_PREFIX, SETTING_KEYS, _parse_value)
