"""Who may call whom once a deployment is signed, and what that opens and closes.

Only what concerns the deployment is told: its own services, and those of others that
it calls.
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
"""Deployments by name."""
ALL = "*"
"""``shop/*``: every workload of a deployment calls what is served in it."""
WORDS: Mapping[Kind, str] = {
    "unchanged": "calls: {who} may call {service} on {ports}",
    "new": "opens: {who} may call {service} on {ports}",
    "removed": "closes: {who} may no longer call {service} on {ports}",
}


def told(plan: Plan, before: Fleet, deployment: Deployment) -> Plan:
    """Return the plan with who may call whom, once the deployment is signed."""
    after = {**before, deployment.name: deployment}
    return msgspec.structs.replace(
        plan,
        calls=between(before, after, deployment.name),
        call_notes=(
            *notes(after, deployment.name),
            *_functions(before.get(deployment.name), deployment),
        ),
    )


def between(before: Fleet, after: Fleet, name: str) -> tuple[Call, ...]:
    """Return who may call whom before and after a deploy of ``name``."""
    old, new = _open(before, name), _open(after, name)
    return tuple(
        Call(caller=caller, service=service, ports=ports, kind=kind)
        for caller, service in sorted(old.keys() | new.keys())
        for kind, ports in _compared(
            old.get((caller, service), ()), new.get((caller, service), ())
        )
    )


def sentences(calls: tuple[Call, ...], name: str) -> tuple[str, ...]:
    """Return them for people, callers of one service together."""
    found: dict[tuple[Kind, str, str], list[str]] = {}
    for each in calls:
        said = (each.kind, _short(each.service, name), few(each.ports))
        found.setdefault(said, []).append(_short(each.caller, name))
    return tuple(
        WORDS[kind].format(who=few(who), service=service, ports=ports)
        for kind in WORDS
        for (its, service, ports), who in found.items()
        if its == kind
    )


def notes(after: Fleet, name: str) -> tuple[str, ...]:
    """Return what a reader of manifests might expect and will not get."""
    closed = (
        reasons.closed(after, caller, service)
        for caller, service in sorted(_said(after))
        if name in {deployment_of(caller), deployment_of(service)}
    )
    return (*filter(None, closed), *_longer(after, name))


def ending(before: Fleet, name: str) -> tuple[str, ...]:
    """Return whose calls go nowhere once a deployment is deleted, a sentence each."""
    after = {each: before[each] for each in before if each != name}
    found = between(before, after, name)
    lost = tuple(each for each in found if deployment_of(each.caller) != name)
    return sentences(lost, "")


def refuse_clash(before: Fleet, deployment: Deployment) -> None:
    """Raise where a new service would have the address of another one."""
    known = policy.clashes(before)
    for each in policy.clashes({**before, deployment.name: deployment}):
        if each not in known:
            problem = f"cannot deploy {deployment.name}: {each}"
            raise EdgeError(f"{problem}; give one of them another name")


def _open(deployments: Fleet, name: str) -> dict[tuple[str, str], tuple[Serve, ...]]:
    """Return caller and service → ports; that one may call itself is not worth it."""
    found: dict[tuple[str, str], tuple[Serve, ...]] = {}
    for workload in deployments[name].workloads if name in deployments else ():
        own = f"{name}/{workload.name}"
        for each in policy.reached(deployments, name, workload.name):
            service = each.service
            caller = f"{name}/{ALL}" if service.deployment == name else own
            if service.name != own:
                found[caller, service.name] = service.serves
        for of, other in policy.callers(deployments, name, workload.name):
            if of != name:
                found[f"{of}/{other}", own] = policy.serves(workload)
    return found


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


def _functions(before: Deployment | None, after: Deployment) -> Iterator[str]:
    """Yield for each function that POSTs start whether those of the LAN do."""
    old = {e.name: published.of_function(e) for e in before.workloads} if before else {}
    for each in after.workloads:
        if each.run is None or not each.run.http:
            continue
        if opened := published.of_function(each):
            where = "a device of its site" if each.publish == "site" else "its device"
            at = few(map(difference.host_port, opened))
            who = f"whoever reaches port {at} of {where}"
            yield f"{each.name} is open to the LAN: {who} can start it"
            continue
        was = old.get(each.name, ())
        host = was[0].host if was else each.run.http
        host = host if host >= published.FUNCTIONS_FROM else published.FUNCTION_USUAL
        state = "is no longer open" if was else "is closed"
        line = f'ports = ["{host}:{each.run.http}"] to [workload.{each.name}]'
        yield f"{each.name} {state} to the LAN: to open it, add {line}"


def _said(deployments: Fleet) -> set[tuple[str, str]]:
    """Return each caller and service that a manifest names, on either side."""
    found = set()
    for deployment in deployments.values():
        for workload in deployment.workloads:
            own = f"{deployment.name}/{workload.name}"
            found |= {(own, service) for service in workload.calls}
            found |= {(caller, own) for caller in workload.accepts}
    return found


def _longer(deployments: Fleet, name: str) -> Iterator[str]:
    """Yield where a short name stands for something else."""
    own = deployments[name].workloads
    for workload in own:
        short = policy.short_names(name, own, workload)
        for each in policy.reached(deployments, name, workload.name):
            meant = short[each.service.workload]
            if meant != each.service.name:
                who = f"{workload.name} calls {each.service.name} by {each.name}"
                yield f"{who}: {each.service.workload} is {meant}"


def _short(full: str, name: str) -> str:
    """Return a name as people of the deployment say it."""
    deployment, _, workload = full.partition("/")
    if workload == ALL:
        return f"all of {deployment}"
    return workload if deployment == name else full
