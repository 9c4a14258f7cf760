"""Network policy in a plan: which service calls a deploy allows or blocks.

Only calls that involve the deployment are listed: those to its services, and those that
it makes to other deployments.
"""

from collections.abc import Iterator, Mapping

import msgspec

from edge.ctl.deploy import difference
from edge.ctl.deploy.plan import Call, Kind, Plan
from edge.documents import Deployment
from edge.errors import EdgeError
from edge.legible import few
from edge.model import Serve
from edge.names import deployment_of
from edge.placement import ports as published
from edge.services import policy, reasons

Fleet = Mapping[str, Deployment]
ALL = "*"
"""As in ``shop/*``: all workloads of a deployment may call its own services."""
WORDS: Mapping[Kind, str] = {
    "unchanged": "calls: {who} may call {service} on {ports}",
    "new": "opens: {who} may call {service} on {ports}",
    "removed": "closes: {who} may no longer call {service} on {ports}",
}


def told(plan: Plan, before: Fleet, deployment: Deployment) -> Plan:
    """Return the plan with the calls that are allowed once the deployment is signed."""
    after = {**before, deployment.name: deployment}
    return msgspec.structs.replace(
        plan,
        calls=between(before, after, deployment.name),
        call_notes=(
            *notes(after, deployment.name),
            *_function_notes(before.get(deployment.name), deployment),
        ),
    )


def between(before: Fleet, after: Fleet, name: str) -> tuple[Call, ...]:
    """Return the new, unchanged and removed calls for a deploy of ``name``."""
    old, new = _allowed_calls(before, name), _allowed_calls(after, name)
    return tuple(
        Call(caller=caller, service=service, ports=ports, kind=kind)
        for caller, service in sorted(old.keys() | new.keys())
        for kind, ports in _compared(
            old.get((caller, service), ()), new.get((caller, service), ())
        )
    )


def sentences(calls: tuple[Call, ...], name: str) -> tuple[str, ...]:
    """Format calls for the user, grouping the callers of each service."""
    callers: dict[tuple[Kind, str, str], list[str]] = {}
    for call in calls:
        key = (call.kind, _short(call.service, name), few(call.ports))
        callers.setdefault(key, []).append(_short(call.caller, name))
    return tuple(
        WORDS[kind].format(who=few(names), service=service, ports=ports)
        for kind in WORDS
        for (call_kind, service, ports), names in callers.items()
        if call_kind == kind
    )


def notes(after: Fleet, name: str) -> tuple[str, ...]:
    """Return notes on declared calls that will be blocked or go elsewhere."""
    closed = (
        reasons.closed(after, caller, service)
        for caller, service in sorted(_declared_calls(after))
        if name in {deployment_of(caller), deployment_of(service)}
    )
    return (*filter(None, closed), *_shadowed_names(after, name))


def ending(before: Fleet, name: str) -> tuple[str, ...]:
    """Return a line for each call that stops working if ``name`` is deleted."""
    after = {each: before[each] for each in before if each != name}
    changes = between(before, after, name)
    lost = tuple(each for each in changes if deployment_of(each.caller) != name)
    return sentences(lost, "")


def refuse_clash(before: Fleet, deployment: Deployment) -> None:
    """Raise if a new service would get the same address as another one."""
    known = policy.clashes(before)
    for conflict in policy.clashes({**before, deployment.name: deployment}):
        if conflict not in known:
            problem = f"cannot deploy {deployment.name}: {conflict}"
            raise EdgeError(f"{problem}; rename one of them")


def _allowed_calls(
    deployments: Fleet, name: str
) -> dict[tuple[str, str], tuple[Serve, ...]]:
    """Return (caller, service) → ports, without a workload's calls to itself."""
    allowed: dict[tuple[str, str], tuple[Serve, ...]] = {}
    for workload in deployments[name].workloads if name in deployments else ():
        own = f"{name}/{workload.name}"
        for target in policy.reached(deployments, name, workload.name):
            service = target.service
            caller = f"{name}/{ALL}" if service.deployment == name else own
            if service.name != own:
                allowed[caller, service.name] = service.serves
        for owner, other in policy.callers(deployments, name, workload.name):
            if owner != name:
                allowed[f"{owner}/{other}", own] = policy.serves(workload)
    return allowed


def _compared(
    old: tuple[Serve, ...], new: tuple[Serve, ...]
) -> Iterator[tuple[Kind, tuple[str, ...]]]:
    parts: dict[Kind, list[Serve]] = {
        "unchanged": [each for each in new if each in old],
        "new": [each for each in new if each not in old],
        "removed": [each for each in old if each not in new],
    }
    for kind, ports in parts.items():
        if ports:
            yield kind, tuple(difference.serve(each) for each in ports)


def _function_notes(before: Deployment | None, after: Deployment) -> Iterator[str]:
    """Yield whether each HTTP-triggered function is reachable from the LAN."""
    old = {e.name: published.of_function(e) for e in before.workloads} if before else {}
    for workload in after.workloads:
        if workload.run is None or not workload.run.http:
            continue
        if opened := published.of_function(workload):
            where = (
                "a device of its site" if workload.publish == "site" else "its device"
            )
            at = few(map(difference.host_port, opened))
            who = f"anyone who reaches port {at} of {where}"
            yield f"{workload.name} is open to the LAN: {who} can start it"
            continue
        old_ports = old.get(workload.name, ())
        host = old_ports[0].host if old_ports else workload.run.http
        host = host if host >= published.FUNCTIONS_FROM else published.FUNCTION_USUAL
        state = "is no longer open" if old_ports else "is closed"
        line = f'ports = ["{host}:{workload.run.http}"] to [workload.{workload.name}]'
        yield f"{workload.name} {state} to the LAN: to open it, add {line}"


def _declared_calls(deployments: Fleet) -> set[tuple[str, str]]:
    """Return each (caller, service) pair that `calls` or `accepts` declares."""
    pairs = set()
    for deployment in deployments.values():
        for workload in deployment.workloads:
            own = f"{deployment.name}/{workload.name}"
            pairs |= {(own, service) for service in workload.calls}
            pairs |= {(caller, own) for caller in workload.accepts}
    return pairs


def _shadowed_names(deployments: Fleet, name: str) -> Iterator[str]:
    """Yield a note where a service's short name resolves to another service."""
    own = deployments[name].workloads
    for workload in own:
        short = policy.short_names(name, own, workload)
        for target in policy.reached(deployments, name, workload.name):
            meant = short[target.service.workload]
            if meant != target.service.name:
                who = (
                    f"{workload.name} must call {target.service.name} as {target.name}"
                )
                yield f"{who}: {target.service.workload} resolves to {meant}"


def _short(full: str, name: str) -> str:
    """Return a workload's name, without the prefix of deployment ``name``."""
    deployment, _, workload = full.partition("/")
    if workload == ALL:
        return f"all of {deployment}"
    return workload if deployment == name else full
