"""How this hub is set up: ``hub.toml`` in its state folder, ``EDGE_HUB_*``, flags.

Validation happens here, once; inside, values are right. `hub.cli` names variables that
set nothing, command by command.
"""

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from urllib.parse import urlsplit

from edge import files
from edge.errors import ConfigError
from edge.names import HOST_SPELLING
from edge.settings import FILE_MAX, PORT_MAX, Reader, bad, number

FILE = "hub.toml"
STATE = Path("/var/lib/tutti-hub")
PREFIX = "EDGE_HUB_"
API_PORT, BROKER_PORT, RELAY_PORT = 8443, 8883, 8500
DAY = 24 * 3600.0
LOOPBACK = ("localhost", "127.0.0.1")
EVERY_IPV4, EVERY_IPV6 = "0.0.0.0", "::"  # noqa: S104 - compared, not bound
SERVERS = ("postgresql://", "postgres://")
EVERYWHERE = frozenset({"", EVERY_IPV4})
OFF = "off"
YES = frozenset({"true", "yes", "1", "on"})
NO = frozenset({"false", "no", "0", "off"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Place:
    """An address and a port; "" listens on every address."""

    host: str
    port: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Everything somebody may set; the folder is the only thing that has to be."""

    state: Path = STATE
    """Keys, database, and what the broker reads. Keep a backup of it."""
    url: str = ""
    """``https://host:port`` as devices and operators reach the hub. Empty takes this
    machine's name if the DNS knows it, else the address others likely reach."""
    listen: str = ""
    """``address``, ``address:port`` or ``:port`` of the API; every address, port 8443,
    where left out. ``0.0.0.0`` is every address of IPv4, ``::`` every address."""
    broker: str = ""
    """``mqtts://host:port`` as devices reach the broker. Empty is the hub's own, on
    this machine; an address without a ``mosquitto`` is somebody else's broker."""
    mosquitto: tuple[str, ...] = ()
    """The program that is started as the broker, and what stands before its own
    arguments; empty is Debian's."""
    broker_listen: str = ""
    """``address``, ``address:port`` or ``:port`` of the hub's own broker."""
    database: str = ""
    """``postgresql://user@host/name``, as libpq reads it; several hubs may share it.
    Empty is SQLite in the hub's folder. `edge-hub move-database` changes it."""
    hosts: tuple[str, ...] = ()
    """More names and addresses the certificate should hold for."""
    announce: bool = True
    """Whether devices on the LAN may find the hub by mDNS."""
    dashboard: str = ""
    """``https://name:port`` at which phones and walls see the fleet, with a certificate
    of your own (`edge-hub certificate`); empty shows it by `edgectl dashboard` alone.
    """
    relay: str = ""
    """``host:port`` where devices of two sites meet: how they reach this machine, and
    the first of the UDP ports it uses for that. The host of ``url`` and port 8500 where
    left out; ``off`` keeps sites apart."""
    certificate_days: float = 90.0
    """Life of a device's certificate. A shorter one limits what a stolen certificate is
    good for; devices renew at two thirds, and also long after it ended."""

    @property
    def is_supervising(self) -> bool:
        """Return whether the broker is the hub's own child."""
        return not self.broker or bool(self.mosquitto)

    @property
    def api(self) -> Place:
        """Return where the API listens."""
        return place(self.listen, API_PORT)

    @property
    def own_broker(self) -> Place:
        """Return where the hub's own broker listens; beside the API by default."""
        if self.broker_listen:
            return place(self.broker_listen, BROKER_PORT)
        if self.broker:
            return Place(host="", port=place_of(self.broker).port)
        return Place(host=self.api.host, port=BROKER_PORT)

    @property
    def broker_connect(self) -> Place:
        """Return where the hub itself reaches the broker."""
        if self.broker:
            return place_of(self.broker)
        own = self.own_broker
        host = LOOPBACK[1] if own.host in EVERYWHERE else own.host
        return Place(host=host, port=own.port)

    @property
    def broker_url(self) -> str:
        """Return where devices reach the broker."""
        if self.broker:
            return self.broker
        host = urlsplit(self.url).hostname or ""
        return f"mqtts://{bracketed(host)}:{self.own_broker.port}"

    @property
    def relay_at(self) -> Place | None:
        """Return where sites meet, None for nowhere; "" is where the API is."""
        if self.relay == OFF:
            return None
        found = place(self.relay, RELAY_PORT)
        if not re.search(HOST_SPELLING, found.host):
            raise ConfigError(f"cannot use relay = {self.relay!r}: write host:port")
        return Place(host="", port=found.port) if found.host in EVERYWHERE else found

    def listens(self, own: tuple[str, ...]) -> tuple[str, ...]:
        """Return which of this machine's addresses the API listens on."""
        if self.api.host == EVERY_IPV4:
            return tuple(each for each in own if ":" not in each)
        return (self.api.host,) if self.api.host else own

    def names(self, own: tuple[str, ...]) -> tuple[str, ...]:
        """Return what the server certificate has to hold for.

        ``own`` are this machine's addresses.
        """
        urls = (urlsplit(url).hostname or "" for url in (self.url, self.broker_url))
        every = (*LOOPBACK, *urls, *self.listens(own), *self.hosts)
        return tuple(dict.fromkeys(each for each in every if each))


def load(
    environment: Mapping[str, str],
    flags: Mapping[str, object],
    written: bytes | None = None,
) -> Settings:
    """Return the settings; raise `ConfigError` naming the source of a bad one.

    ``written`` is what will be the folder's ``hub.toml``, None for the one there is.
    """
    found = READER.given(environment, flags)
    path = found.get("state", STATE) / FILE
    if written is None:
        written = files.read(path, at_most=FILE_MAX) or b""
    return Settings(**(READER.written(path, written) | found))


def render(settings: Settings) -> str:
    """Return the text of a ``hub.toml`` that says what is not the default."""
    plain = Settings()
    lines = [
        f"{each.name} = {_spelled(getattr(settings, each.name))}"
        for each in fields(Settings)
        if each.name != "state"
        and getattr(settings, each.name) != getattr(plain, each.name)
    ]
    return "".join(f"{line}\n" for line in lines)


def command(verb: str, state: Path) -> str:
    """Return what a person types to have ``edge-hub`` work in a state folder."""
    where = () if state == STATE else ("--state", str(state))
    return shlex.join(("edge-hub", verb, *where))


def place(text: str, port: int) -> Place:
    """Return the parts of ``address:port``; ``port`` where none is written."""
    is_bare_ipv6 = text.count(":") > 1 and not text.startswith("[")
    parts = _split(f"//[{text}]" if is_bare_ipv6 else f"//{text}", text)
    number = _port(parts.port, text) if parts.port is not None else port
    host = parts.hostname or ""
    # Mosquitto would take `::` for IPv6 alone, and this hub reach it no more.
    return Place(host="" if host == EVERY_IPV6 else host, port=number)


def place_of(url: str) -> Place:
    """Return host and port of a broker's address."""
    parts = _split(url, url)
    return Place(host=parts.hostname or "", port=parts.port or BROKER_PORT)


def database(text: object, source: str) -> str:
    """Return the address of a database, "" for SQLite; raise `ConfigError`.

    What is refused is not repeated: nobody can tell where the password in it is.
    """
    if text in ("", "sqlite"):
        return ""
    if not isinstance(text, str) or not text.startswith(SERVERS):
        advice = "write postgresql://USER@HOST/NAME, or sqlite"
    elif not text.isprintable():
        advice = "take the line end or control character out of it"
    elif text.partition("?")[0].count("@") > 1 or re.search(r"://[^@?]*/[^?]*@", text):
        advice = "in user and password write %40 for @ and %2F for /"
    else:
        return text
    raise ConfigError(f"cannot use the database in {source}: {advice}")


def without_password(url: str) -> str:
    """Return the address of a database as it may stand in a log."""
    bare = re.split(r"[?& ]?\w*password=", url)[0]
    return re.sub(r"(://[^:@/]*):.*@", r"\1@", bare).partition("?")[0]


def bracketed(host: str) -> str:
    """Return a host as it stands in a URL."""
    return f"[{host}]" if ":" in host else host


class _Parts:
    """Host and port of something that reads like an address."""

    def __init__(self, text: str) -> None:
        parts = urlsplit(text)
        self.hostname, self.port = parts.hostname, parts.port


def _split(text: str, said: str) -> _Parts:
    try:
        return _Parts(text)
    except ValueError as error:
        raise ConfigError(f"cannot use the address {said!r}: {error}") from error


def _port(number: int, said: str) -> int:
    if not 0 < number <= PORT_MAX:
        raise ConfigError(f"cannot use the address {said!r}: no such port")
    return number


def _value(key: str, value: object, source: str) -> object:
    match key:
        case "state":
            return Path(str(value)).absolute()
        case "mosquitto" | "hosts":
            return _words(key, value, source)
        case "database":
            return database(value, source)
        case "announce":
            return _flag(value, source)
        case "certificate_days":
            return _days(value, source)
    if not isinstance(value, str) or not value.isprintable():
        raise bad(key, value, source, "it is no text")
    return _text(key, value, source)


def _text(key: str, value: str, source: str) -> str:
    if key in {"url", "broker", "dashboard"}:
        return _url(key, value, source)
    if value != OFF or key != "relay":
        place(value, API_PORT)
    return value


def _url(key: str, value: str, source: str) -> str:
    scheme = "mqtts" if key == "broker" else "https"
    text = value.rstrip("/")
    try:
        parts = urlsplit(text)
        is_good = parts.scheme == scheme and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_good = False
    if value and (not is_good or text != f"{parts.scheme}://{parts.netloc}"):
        raise bad(key, value, source, f"write {scheme}://host:port")
    return text


def _words(key: str, value: object, source: str) -> tuple[str, ...]:
    if isinstance(value, str):
        return tuple(shlex.split(value))
    if isinstance(value, list) and all(isinstance(each, str) for each in value):
        return tuple(value)
    raise bad(key, value, source, "it is no list of words")


def _flag(value: object, source: str) -> bool:
    word = str(value).lower()
    if word not in YES | NO:
        raise bad("announce", value, source, "write true or false")
    return word in YES


def _days(value: object, source: str) -> float:
    days = number(value)
    if days <= 0.0:
        raise bad("certificate_days", value, source, "give days")
    return days


def _spelled(value: object) -> str:
    """Return a value as TOML; our texts hold no control characters."""
    match value:
        case bool():
            return str(value).lower()
        case tuple():
            return f"[{', '.join(_spelled(each) for each in value)}]"
        case str():
            escaped = value.replace("\\", "\\\\").replace('"', '\\"')
            return f'"{escaped}"'
        case _:
            return str(value)


READER = Reader(PREFIX, tuple(each.name for each in fields(Settings)), _value)
