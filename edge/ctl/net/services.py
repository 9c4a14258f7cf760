"""Services of the fleet: where each answers, how it does, and who may call it."""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct

from edge.api.nodes import ReplicaRow
from edge.ctl.deploy import difference
from edge.ctl.output import tables
from edge.documents import Deployment
from edge.legible import FEW, few, nearest
from edge.placement import ports
from edge.services import policy
from edge.services.policy import Service

Fleet = Mapping[str, Deployment]
"""Deployments by name."""
ALL = "/*"
"""``shop/*``: every workload of a deployment calls what is served in it."""
ADVICE = "a workload is one once its manifest has `serves = [ … ]`"


class ServiceRow(Struct, frozen=True, kw_only=True):
    """A service, as `edgectl net -o json` has it."""

    service: str
    """``shop/db``."""
    address: str
    ports: tuple[str, ...]
    """As a manifest has them: ``5432``, ``53/udp``."""
    healthy: int
    replicas: int
    nodes: tuple[str, ...]
    """Devices with a healthy replica."""
    callers: tuple[str, ...]
    """``shop/*`` and each workload of other deployments that may call it."""
    lan: tuple[str, ...] = ()
    """Of a function, the ports of devices on which anybody starts it."""


def rows(deployments: Fleet, replicas: Iterable[ReplicaRow]) -> tuple[ServiceRow, ...]:
    """Return every service of the fleet, by name."""
    copies: dict[str, list[ReplicaRow]] = {}
    for row in replicas:
        copies.setdefault(f"{row.deployment}/{row.workload}", []).append(row)
    callers = _callers(deployments)
    services = {each.name: each for each in policy.services(deployments)}
    lan: dict[str, tuple[str, ...]] = {}
    for of, deployment in deployments.items():
        for each in filter(ports.of_function, deployment.workloads):
            name = f"{of}/{each.name}"
            lan[name] = tuple(map(difference.host_port, ports.of_function(each)))
            # One that was signed with a port of its device has no address, and is open.
            nameless = Service(deployment=of, workload=each.name, address="", serves=())
            services.setdefault(name, nameless)
    return tuple(
        _row(
            each,
            copies.get(each.name, ()),
            callers.get(each.name, ()),
            lan.get(each.name, ()),
        )
        for each in sorted(services.values(), key=lambda e: (e.deployment, e.workload))
    )


def _callers(deployments: Fleet) -> dict[str, set[str]]:
    """Return which workloads of other deployments may call each service."""
    found: dict[str, set[str]] = {}
    for of, deployment in deployments.items():
        for caller in deployment.workloads:
            for each in policy.reached(deployments, of, caller.name):
                if each.service.deployment != of:
                    found.setdefault(each.service.name, set()).add(
                        f"{of}/{caller.name}"
                    )
    return found


def _row(
    service: Service,
    copies: Collection[ReplicaRow],
    callers: Iterable[str],
    lan: tuple[str, ...],
) -> ServiceRow:
    healthy = [row for row in copies if row.healthy]
    return ServiceRow(
        service=service.name,
        address=service.address,
        ports=tuple(map(difference.serve, service.serves)),
        healthy=len({row.slot for row in healthy}),
        replicas=len({row.slot for row in copies}),
        nodes=tuple(sorted({row.node for row in healthy})),
        callers=(service.deployment + ALL, *sorted(callers)) if service.serves else (),
        lan=lan,
    )


def is_meant(row: ServiceRow, word: str) -> bool:
    """Return whether somebody calls a service so: by its name, or by its address."""
    return word in {"", *row.service.split("/"), row.service, row.address}


def missing(deployments: Fleet, word: str) -> str:
    """Return why no service is called ``word``, and what to do."""
    known = {
        word
        for name, deployment in deployments.items()
        for each in deployment.workloads
        for word in (name, each.name, f"{name}/{each.name}")
    }
    if word in known:
        return f"cannot find a service of {word}: {ADVICE}"
    near = nearest(word, sorted(known))
    meant = f"did you mean {near}?" if near else "see `edgectl net`"
    return f"cannot find a service {word!r}; {meant}"


def table(found: Iterable[ServiceRow], *, is_wide: bool = False) -> str:
    """Return `edgectl net` for people; the wide one names devices, and every caller."""
    titles = ("SERVICE", "ADDRESS", "PORTS", "HEALTHY", "CALLERS")
    lines = (
        (
            row.service,
            row.address,
            ", ".join(row.ports),
            f"{row.healthy}/{row.replicas}",
            "; ".join(_who(row, len(row.callers) if is_wide else FEW)),
            *((", ".join(row.nodes),) if is_wide else ()),
        )
        for row in found
    )
    return tables.table((*titles, *(("NODES",) if is_wide else ())), lines)


def _who(row: ServiceRow, most: int) -> Iterator[str]:
    if row.callers:
        yield few(map(_spoken, row.callers), most)
    if row.lan:
        yield f"the LAN on {few(row.lan)}"


def _spoken(caller: str) -> str:
    """Return a caller as people say it."""
    whole = caller.removesuffix(ALL)
    return caller if whole == caller else f"all of {whole}"
