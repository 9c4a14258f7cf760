"""Who may call whom, and under which names, by what operators signed.

Workloads of one deployment may call whatever is served there. Between deployments both
sides must say so: the caller in ``calls``, the other one in ``accepts``.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.model import Serve, Workload
from edge.names import deployment_of
from edge.placement.ports import function_port
from edge.services import addresses

DOMAIN = "internal"


class Service(Struct, frozen=True, kw_only=True):
    """A workload that answers under its name, wherever its replicas run."""

    deployment: str
    workload: str
    address: str
    serves: tuple[Serve, ...]
    aliases: tuple[str, ...] = ()
    """Further names, which mean it in its own deployment."""

    @property
    def name(self) -> str:
        """Return its name in manifests: ``shop/db``."""
        return f"{self.deployment}/{self.workload}"


class Name(Struct, frozen=True, kw_only=True):
    """One name that a caller knows a service by."""

    name: str
    address: str
    service: Service


def services(deployments: Mapping[str, Deployment]) -> tuple[Service, ...]:
    """Return all that is served, sorted by deployment and workload."""
    return tuple(
        _service(deployment, workload)
        for deployment, workload in _workloads(deployments)
        if is_served(workload)
    )


def is_served(workload: Workload) -> bool:
    """Return whether it has ports that answer, and an address of its own for them."""
    return bool(serves(workload))


def serves(workload: Workload) -> tuple[Serve, ...]:
    """Return the ports under its name: those of its containers, and a function's."""
    found = workload.serves if workload.network == "bridge" else ()
    http = function_port(workload)
    return tuple(dict.fromkeys((*found, Serve(port=http)))) if http else found


def is_reached_from_afar(workload: Workload) -> bool:
    """Return whether connections come to it through other devices of its site.

    Those have to know where its replicas are.
    """
    return is_served(workload) or workload.publish == "site"


def open_to_fleet(
    deployments: Mapping[str, Deployment],
) -> frozenset[tuple[str, str]]:
    """Return deployment and name of what other sites may call, if it lets them."""
    return frozenset(
        (name, workload.name)
        for name, workload in _workloads(deployments)
        if workload.reach == "fleet"
    )


def may_call(of: str, caller: Workload, its: str, service: Workload) -> bool:
    """Return whether a workload of one deployment may call one of another, or its own.

    The one rule: a side that says nothing closes it.
    """
    if caller.network == "none" or not is_served(service):
        return False
    if of == its:  # a function that asked itself would wait for its own end
        return caller.name != service.name or bool(service.serves)
    is_called = f"{its}/{service.name}" in caller.calls
    return is_called and f"{of}/{caller.name}" in service.accepts


def reached(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> tuple[Name, ...]:
    """Return what one workload may call, under each of its names, sorted by name.

    It may call itself as well, if it serves.
    """
    caller = _workload(deployments, f"{deployment}/{workload}")
    if caller is None:
        return ()
    own = deployments[deployment].workloads
    others = {name: _workload(deployments, name) for name in caller.calls}
    around = others | {f"{deployment}/{each.name}": each for each in own}
    short = short_names(deployment, own, caller)
    found = [
        Name(name=name, address=service.address, service=service)
        for full, each in around.items()
        if each and may_call(deployment, caller, deployment_of(full), each)
        for service in [_service(deployment_of(full), each)]
        for name in _names(service, short)
    ]
    return tuple(sorted(found, key=lambda each: each.name))


def hosts(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> Mapping[str, str]:
    """Return further names that one workload finds in /etc/hosts, and addresses."""
    found = _workload(deployments, f"{deployment}/{workload}")
    return found.hosts if found else {}


def callers(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> tuple[tuple[str, str], ...]:
    """Return deployment and name of each workload that may call one, sorted."""
    service = _workload(deployments, f"{deployment}/{workload}")
    if service is None:
        return ()
    return tuple(
        (of, caller.name)
        for of, caller in _workloads(deployments)
        if may_call(of, caller, deployment, service)
    )


def short_names(
    deployment: str, own: Iterable[Workload], caller: Workload
) -> dict[str, str]:
    """Return what each short name means to a caller: ``db`` → ``shop/db``.

    Its own deployment comes first, then ``calls`` in the order in which it is written.
    Others have no say in it, so no name ever changes its meaning by what they allow.
    """
    called = {each.partition("/")[2]: each for each in reversed(caller.calls)}
    there = sorted(filter(is_served, own), key=lambda each: each.name)
    served = {each.name: f"{deployment}/{each.name}" for each in there}
    aliased = {
        alias: f"{deployment}/{each.name}"
        for each in reversed(there)
        for alias in each.aliases
    }
    return called | aliased | served


def clashes(deployments: Mapping[str, Deployment]) -> tuple[str, ...]:
    """Return a sentence for each two services that have one address."""
    holders: dict[str, str] = {}
    found = []
    for service in services(deployments):
        first = holders.setdefault(service.address, service.name)
        if first != service.name:
            both = f"{first} and {service.name}"
            found.append(f"{both} have the same address, {service.address}")
    return tuple(found)


def _names(service: Service, short: Mapping[str, str]) -> Iterator[str]:
    for name in (service.workload, *service.aliases):
        if short.get(name) == service.name:
            yield name
    yield f"{service.workload}.{service.deployment}.{DOMAIN}"


def _service(deployment: str, workload: Workload) -> Service:
    return Service(
        deployment=deployment,
        workload=workload.name,
        address=addresses.address(deployment, workload.name),
        serves=serves(workload),
        aliases=workload.aliases,
    )


def _workload(deployments: Mapping[str, Deployment], full: str) -> Workload | None:
    """Return the workload that ``shop/db`` names."""
    deployment, _, name = full.partition("/")
    known = deployments[deployment].workloads if deployment in deployments else ()
    return next((each for each in known if each.name == name), None)


def _workloads(deployments: Mapping[str, Deployment]) -> Iterator[tuple[str, Workload]]:
    """Yield every workload with its deployment's name, sorted by both."""
    for name, deployment in sorted(deployments.items()):
        for workload in sorted(deployment.workloads, key=lambda each: each.name):
            yield name, workload
