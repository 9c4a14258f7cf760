"""Network policy and service discovery: who may call a service, and by which names.

A workload may call any service of its own deployment. Between deployments both sides
must agree: the caller in ``calls``, and the service in ``accepts``.

A workload with ``networks`` is a service on every port for its own deployment, as in Docker
Compose. It is hidden from the workloads whose ``networks`` are all different.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.model import Serve, Workload
from edge.names import deployment_of
from edge.placement.ports import http_trigger_service_port
from edge.services import addresses

SERVICE_DOMAIN = "internal"
ALL_PORTS = "all"
"""Stands for every port in a list of a service's ports."""


class Service(Struct, frozen=True, kw_only=True):
    """A workload that is reachable by name, wherever its replicas run."""

    deployment: str
    workload: str
    address: str
    serves: tuple[Serve, ...]
    aliases: tuple[str, ...] = ()
    """Additional DNS names of the service, valid within its own deployment."""
    is_on_network: bool = False
    """Whether its own deployment may call every port, and unhealthy replicas if need be."""
    is_spread: bool = False
    """Whether connections go to all replicas of the site, without preferring local ones."""
    replica: str = ""
    """The ID of the only replica that this address leads to, or "" for any replica."""

    @property
    def name(self) -> str:
        """Return the service's name as manifests write it: ``shop/db``."""
        return f"{self.deployment}/{self.workload}"

    def opens_all_ports_to(self, deployment: str) -> bool:
        """Return whether permitted callers of a deployment are not limited to `serves`."""
        return self.is_on_network and deployment == self.deployment


class ServiceRecord(Struct, frozen=True, kw_only=True):
    """A name and address under which a caller reaches a service."""

    name: str
    address: str
    service: Service


def list_services(deployments: Mapping[str, Deployment]) -> tuple[Service, ...]:
    """Return all services, sorted by deployment and workload."""
    return tuple(_service(name, each) for name, each in _workloads(deployments) if is_service(each))


def is_service(workload: Workload) -> bool:
    """Return whether a workload can be called, and so has a service address."""
    return bool(service_ports(workload)) or _is_on_network(workload)


def _is_on_network(workload: Workload) -> bool:
    """A function has no container between its runs, so only its trigger can be called."""
    is_function = workload.run is not None and workload.run.is_function
    return bool(workload.networks) and workload.network == "bridge" and not is_function


def are_separated(first: Workload, second: Workload) -> bool:
    """Return whether two workloads of one deployment are on networks, but share none."""
    has_networks = bool(first.networks and second.networks)
    return has_networks and set(first.networks).isdisjoint(second.networks)


def service_ports(workload: Workload) -> tuple[Serve, ...]:
    """Return a workload's service ports, including a function's HTTP trigger."""
    declared = workload.serves if workload.network == "bridge" else ()
    http = http_trigger_service_port(workload)
    return tuple(dict.fromkeys((*declared, Serve(port=http)))) if http else declared


def is_forwarded_by_peers(workload: Workload) -> bool:
    """Return whether other devices of the site forward connections to a workload.

    Those devices need to know where its replicas are.
    """
    return is_service(workload) or workload.publish == "site"


def fleet_wide_services(deployments: Mapping[str, Deployment]) -> frozenset[tuple[str, str]]:
    """Return (deployment, workload) of the services that other sites may reach."""
    workloads = _workloads(deployments)
    return frozenset((name, each.name) for name, each in workloads if each.reach == "fleet")


def may_connect(
    caller_deployment: str, caller: Workload, service_deployment: str, service: Workload
) -> bool:
    """Return whether the network policy lets one workload call another.

    Between deployments the default is to deny: both sides must allow the call.
    """
    if caller.network == "none" or not is_service(service):
        return False
    if caller_deployment == service_deployment:
        if caller.name == service.name:  # a function calling itself would deadlock
            return bool(service.serves) or _is_on_network(service)
        return not are_separated(caller, service)
    is_called = f"{service_deployment}/{service.name}" in caller.all_calls
    is_accepted = f"{caller_deployment}/{caller.name}" in service.accepts
    return is_called and is_accepted and bool(service_ports(service))


def reachable_services(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> tuple[ServiceRecord, ...]:
    """Return the services that a workload may call, once per name, sorted by name.

    A service may also call itself.
    """
    caller = find_workload(deployments, f"{deployment}/{workload}")
    if caller is None:
        return ()
    own = deployments[deployment].workloads
    others = {name: find_workload(deployments, name) for name in caller.all_calls}
    candidates = others | {f"{deployment}/{target.name}": target for target in own}
    short = service_name_aliases(deployment, own, caller)
    records = [
        ServiceRecord(name=name, address=service.address, service=service)
        for full, target in candidates.items()
        if target and may_connect(deployment, caller, deployment_of(full), target)
        for service in [_service(deployment_of(full), target)]
        for name in _names(service, short)
    ]
    return tuple(sorted(records, key=lambda target: target.name))


def extra_hosts(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> Mapping[str, str]:
    """Return a workload's additional /etc/hosts entries."""
    definition = find_workload(deployments, f"{deployment}/{workload}")
    return definition.hosts if definition else {}


def is_internal(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> bool | None:
    """Return whether a workload may connect only to other workloads; None if it is unknown."""
    definition = find_workload(deployments, f"{deployment}/{workload}")
    return definition.internal if definition else None


def allowed_callers(
    deployments: Mapping[str, Deployment], deployment: str, workload: str
) -> tuple[tuple[str, str], ...]:
    """Return the sorted (deployment, workload) pairs that may connect to a service."""
    service = find_workload(deployments, f"{deployment}/{workload}")
    if service is None:
        return ()
    return tuple(
        (name, caller.name)
        for name, caller in _workloads(deployments)
        if may_connect(name, caller, deployment, service)
    )


def sibling_callers(deployments: Mapping[str, Deployment], service: Service) -> tuple[str, ...]:
    """Return the other workloads of a service's deployment that may call it; ``*`` for all."""
    own = deployments[service.deployment].workloads
    (called,) = (each for each in own if each.name == service.workload)
    if not any(are_separated(each, called) for each in own):
        return ("*",)
    others = (each for each in own if each is not called and each.network != "none")
    return tuple(sorted(each.name for each in others if not are_separated(each, called)))


def service_name_aliases(
    deployment: str, own: Iterable[Workload], caller: Workload
) -> dict[str, str]:
    """Map the short service names that a workload may use to full ones: ``db`` → ``shop/db``.

    Services of the workload's own deployment take precedence, then its ``calls`` in the order
    written. Changes to other deployments never alter the result.
    """
    called = {each.partition("/")[2]: each for each in reversed(caller.all_calls)}
    visible = (each for each in own if is_service(each) and not are_separated(caller, each))
    services = sorted(visible, key=lambda each: each.name)
    served = {each.name: f"{deployment}/{each.name}" for each in services}
    aliased = {
        alias: f"{deployment}/{each.name}" for each in reversed(services) for alias in each.aliases
    }
    return called | aliased | served


def address_conflicts(deployments: Mapping[str, Deployment]) -> tuple[str, ...]:
    """Return a message for each pair of services with the same address."""
    holders: dict[str, str] = {}
    messages = []
    for service in list_services(deployments):
        first = holders.setdefault(service.address, service.name)
        if first != service.name:
            both = f"{first} and {service.name}"
            messages.append(f"{both} have the same address, {service.address}")
    return tuple(messages)


def _names(service: Service, short: Mapping[str, str]) -> Iterator[str]:
    for name in (service.workload, *service.aliases):
        if short.get(name) == service.name:
            yield name
    yield f"{service.workload}.{service.deployment}.{SERVICE_DOMAIN}"


def _service(deployment: str, workload: Workload) -> Service:
    return Service(
        deployment=deployment,
        workload=workload.name,
        address=addresses.service_address(deployment, workload.name),
        serves=service_ports(workload),
        aliases=workload.aliases,
        is_on_network=_is_on_network(workload),
        is_spread=_is_spread(workload),
    )


def _is_spread(workload: Workload) -> bool:
    """Autoscaled workloads spread by default, or the added replicas would stay idle."""
    if workload.load_balancing == "auto":
        return workload.scale is not None
    return workload.load_balancing == "spread"


def find_workload(deployments: Mapping[str, Deployment], full: str) -> Workload | None:
    """Return the workload with a full name such as ``shop/db``."""
    deployment, _, name = full.partition("/")
    known = deployments[deployment].workloads if deployment in deployments else ()
    return next((each for each in known if each.name == name), None)


def _workloads(deployments: Mapping[str, Deployment]) -> Iterator[tuple[str, Workload]]:
    """Yield every workload with its deployment's name, sorted by both."""
    for name, deployment in sorted(deployments.items()):
        for workload in sorted(deployment.workloads, key=lambda each: each.name):
            yield name, workload
