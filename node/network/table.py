"""What the sets and maps of our nftables table hold, from containers and manifests.

`wanted` says it whole, `changes` what nft has to be told of it: one transaction, with
nothing in it that is so already. No entry can be overwritten: it goes, and comes anew.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct, field

from edge.model import Port, Serve
from edge.services.policy import Name, Service
from node.containers.network import cable
from node.containers.network.cable import Plug
from node.network import abroad
from node.network.abroad import LanNames, Remote

TABLE = "inet tutti"
ASKED_AT = "127.0.0.1"
"""Where this device's DNS servers listen, and its functions until it has a number."""
PLACES, MARK = 20, 0x5475_0000
"""The connections to a service go round so many places, shared out to its replicas."""
TRIED, TRIES = 0x5476_0000, 255
"""The mark of connections that the daemon tries for a container, and the last number of
the address that neighbours see then."""
ADMITTED = 0x5477_0000
"""The mark of packets that may reach a function."""
EVERYWHERE = frozenset({"", "::"})
EVERY_IPV4 = "0.0.0.0"  # noqa: S104 - compared, not bound

SETS = (
    *("replicas", "ports", "ports6", "ports_at", "ports6_at", "shared", "shared_to"),
    *("asks", "lan_asks", "elsewhere", "far", "welcome"),
    *("may_call", "itself", "itself6"),
    *("inbound", "outbound", "trying", "may_enter", "devices_may_enter"),
    *("functions", "devices_may_start"),
)

Table = Mapping[str, Mapping[str, str]]
"""Set or map → element → its value, "" in a set."""
Reached = Mapping[tuple[str, str], Collection[Name]]
"""Deployment and workload → what it may call."""


class Ear(Struct, frozen=True, kw_only=True):
    """Where this device listens for those who call a function by its name."""

    slot: str
    own: tuple[str, str]
    """Its deployment and workload."""
    port: int


class Wires(Struct, frozen=True, kw_only=True):
    """What connections are made of, at one moment."""

    plugs: Collection[Plug] = ()
    """Containers here, running or not."""
    published: Collection[Plug] = ()
    """Those whose ports are open, the most important first."""
    healthy: Collection[str] = ()
    """Names of those that may be called."""
    reached: Reached = field(default_factory=dict)
    """What each workload here may call."""
    served: Mapping[tuple[str, str], Collection[Serve]] = field(default_factory=dict)
    """What each workload here answers on, for those of its site who may call it."""
    ears: Collection[Ear] = ()
    """Those of functions here."""
    http: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """Function, here or elsewhere → its port that leads to ears, not to containers."""
    by_devices: Collection[tuple[str, str]] = ()
    """Those that may also be called from a device's own network."""
    number: int = 0
    """Of this device among its neighbours, 0 for none."""
    remotes: Collection[Remote] = ()
    """Healthy containers of neighbours."""
    shared: Mapping[tuple[str, str], Collection[Port]] = field(default_factory=dict)
    """Ports of workloads that the whole site answers on, in order of precedence."""
    elsewhere: Collection[Service] = ()
    """Services that answer at other sites."""
    far: Collection[str] = ()
    """Addresses of devices of other sites that we have a tunnel with."""
    welcome: Collection[tuple[str, Service]] = ()
    """A device of another site, by its address, and a service that it may call here."""
    lan_names: LanNames = field(default_factory=dict)
    """What the LAN is told by DNS."""
    lan_resolver: int = 0
    """The port where that is answered, 0 for nowhere."""
    resolvers: Mapping[str, int] = field(default_factory=dict)
    """Container's name → port of the DNS server that knows whom it may call."""


def wanted(wires: Wires) -> Table:
    """Return what has to be in each set."""
    found: dict[str, dict[str, str]] = {each: {} for each in SETS}
    for where, element, value in _entries(wires):
        found[where].setdefault(element, value)  # who comes first has it
    return found


def _entries(wires: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield set, element and value of everything."""
    away = {own: _far(own, wires) for own in wires.shared}
    for plug in wires.published:
        is_ill = plug.name not in wires.healthy
        has_others = bool(away.get((plug.deployment, plug.workload)))
        if plug.address and not (is_ill and has_others):
            for port in plug.ports:
                yield from _published(plug, port)
    for plug in wires.plugs:
        if plug.address:
            yield from _of(plug, wires)
    for ear in wires.ears:
        yield "functions", str(ear.port), ""
        if ear.own in wires.by_devices:
            yield "devices_may_start", str(ear.port), ""
    yield from _others(wires)
    yield from _balanced(wires, away)


def _balanced(
    wires: Wires, away: Mapping[tuple[str, str], list[str]]
) -> Iterator[tuple[str, str, str]]:
    """Yield where services lead, and ports that others have a replica for."""
    for service in (*_services(wires.reached), *(each for _, each in wires.welcome)):
        own, addresses = (
            (service.deployment, service.workload),
            _replicas(service, wires),
        )
        for served in service.serves:
            key = f"{service.address} . {served.protocol} . {served.port}"
            ends = [f"{each} . {served.port}" for each in addresses]
            if (served.port, served.protocol) == (wires.http.get(own), "tcp"):
                ends = _ears(own, wires) or _far_ears(own, wires)
            yield from _shared_out("replicas", key, ends)
    for own, addresses in away.items():
        for port in wires.shared[own]:
            key = f"{port.protocol} . {port.host}"
            ends = [f"{each} . {port.container}" for each in addresses]
            if (port.container, port.protocol) == (wires.http.get(own), "tcp"):
                ends = _far_ears(own, wires)
            if ends:
                yield "shared", key, ""
                yield from _shared_out("shared_to", key, ends)


def _others(wires: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield what has to do with other sites, and with who asks for names."""
    if wires.number:
        own = abroad.subnet(wires.number)
        yield "trying", f"{own}1", f"{own}{TRIES}"
    if wires.lan_resolver:
        yield "lan_asks", "udp", str(wires.lan_resolver)
    for service in wires.elsewhere:
        for each in service.serves:
            element = f"{service.address} . {each.protocol} . {each.port}"
            yield "elsewhere", element, ""
    for far in wires.far:
        for protocol in ("tcp", "udp"):
            yield "far", f"{far} . {protocol}", ""
    for far, service in wires.welcome:
        for each in service.serves:
            element = f"{far} . {service.address} . {each.protocol} . {each.port}"
            yield "welcome", element, ""


def _of(plug: Plug, wires: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield what a container needs, whoever calls whom."""
    address, six = plug.address, cable.sixth(plug.address)
    yield "itself", f"{address} . {address}", ""
    yield "itself6", f"{six} . {six}", ""
    if plug.name in wires.resolvers:
        yield "asks", address, f"{ASKED_AT} . {wires.resolvers[plug.name]}"
    for name in wires.reached.get((plug.deployment, plug.workload), ()):
        for served in name.service.serves:
            there = f"{name.address} . {served.protocol} . {served.port}"
            yield "may_call", f"{address} . {there}", ""
    if wires.number:
        outside = f"{abroad.subnet(wires.number)}{cable.place(address)}"
        yield "inbound", outside, address
        yield "outbound", address, outside
        yield from _entrance(plug, wires)


def _entrance(plug: Plug, wires: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield which ports of a container neighbours may connect to."""
    own = (plug.deployment, plug.workload)
    for served in wires.served.get(own, ()):
        element = f"{plug.address} . {served.protocol} . {served.port}"
        yield "may_enter", element, ""
        if own in wires.by_devices:
            yield "devices_may_enter", element, ""


def _replicas(service: Service, wires: Wires) -> list[str]:
    """Return the addresses that a service leads to: near ones, or those elsewhere."""
    own = (service.deployment, service.workload)
    here = (each for each in wires.plugs if (each.deployment, each.workload) == own)
    near = [each.address for each in here if each.name in wires.healthy]
    return sorted(near) or _far(own, wires)


def _far(own: tuple[str, str], wires: Wires) -> list[str]:
    """Return the addresses of a workload's containers on other devices."""
    there = (e for e in wires.remotes if (e.deployment, e.workload) == own)
    return _turned((each.address for each in there), wires)


def _ears(own: tuple[str, str], wires: Wires) -> list[str]:
    """Return where this device listens for a function."""
    return sorted(f"{home(wires)} . {e.port}" for e in wires.ears if e.own == own)


def _far_ears(own: tuple[str, str], wires: Wires) -> list[str]:
    """Return where other devices do."""
    there = (e for e in wires.remotes if (e.deployment, e.workload) == own)
    return _turned((each.function for each in there), wires)


def _turned(ends: Iterable[str], wires: Wires) -> list[str]:
    """Return those that are told; of more than places, each device takes others."""
    found = sorted(filter(None, ends))
    first = wires.number * PLACES % len(found) if found else 0
    return found[first:] + found[:first]


def home(wires: Wires) -> str:
    """Return an address of this device; from a tunnel nothing leads to the loopback."""
    return f"{abroad.subnet(wires.number)}1" if wires.number else ASKED_AT


def changes(want: Table, held: Table) -> str:
    """Return what nft has to be told, "" for nothing."""
    gone = _lines("delete", held, want, has_values=False)
    return "".join([*gone, *_lines("add", want, held, has_values=True)])


def targets(table: Table) -> frozenset[str]:
    """Return the addresses of the containers that connections are sent to."""
    maps = ("replicas", "ports", "ports_at", "shared_to")
    every = (value for name in maps for value in table.get(name, {}).values())
    return frozenset(value.partition(" ")[0] for value in every)


def hidden(table: Table) -> tuple[str, ...]:
    """Return addresses that nobody else connects to while the table stands.

    Containers' own, and what neighbours know this device by.
    """
    pairs = (*table.get("itself", ()), *table.get("itself6", ()))
    return (*(each.partition(" ")[0] for each in pairs), *table.get("trying", ()))


def forbidden(want: Table, held: Table) -> Iterator[tuple[str, ...]]:
    """Yield which connections are no longer allowed, in conntrack's words.

    The table looks at new ones only.
    """
    gone = held.get("may_call", {}).keys() - want.get("may_call", {}).keys()
    for call in sorted(gone):
        source, to, protocol, port = call.split(" . ")
        which = ("--proto", protocol, "--orig-port-dst", port)
        yield ("--orig-src", source, "--orig-dst", to, *which)


def _published(plug: Plug, port: Port) -> Iterator[tuple[str, str, str]]:
    key = f"{port.protocol} . {port.host}"
    four = f"{plug.address} . {port.container}"
    six = f"{cable.sixth(plug.address)} . {port.container}"
    if port.address in EVERYWHERE or port.address == EVERY_IPV4:
        yield "ports", key, four
        if port.address != EVERY_IPV4:
            yield "ports6", key, six
    elif ":" in port.address:
        yield "ports6_at", f"{port.address} . {key}", six
    else:
        yield "ports_at", f"{port.address} . {key}", four


def _services(reached: Reached) -> Iterable[Service]:
    """Return each service that anybody here may call."""
    every = (each.service for names in reached.values() for each in names)
    return {(each.deployment, each.workload): each for each in every}.values()


def _shared_out(
    where: str, key: str, ends: list[str]
) -> Iterator[tuple[str, str, str]]:
    """Yield which replica has each place of what ``key`` names."""
    for place in range(PLACES if ends else 0):
        yield where, f"{key} . {MARK + place}", ends[place % len(ends)]


def _lines(
    verb: str, these: Table, others: Table, *, has_values: bool
) -> Iterator[str]:
    for name, elements in these.items():
        other = others.get(name, {})
        differing = [(k, v) for k, v in elements.items() if other.get(k) != v]
        if differing:
            told = ", ".join(
                f"{k} : {v}" if v and has_values else k for k, v in differing
            )
            yield f"{verb} element {TABLE} {name} {{ {told} }}\n"
