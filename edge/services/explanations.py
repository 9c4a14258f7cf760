"""Explains network policy decisions, and which manifest lines would allow a call."""

from collections.abc import Iterator, Mapping

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of
from edge.services import policy
from edge.util.text_utils import closest_match


def explain_denied_connection(
    deployments: Mapping[str, Deployment], caller: str, service: str
) -> str:
    """Return why the network policy stops a workload from calling a service, or "" if allowed."""
    problem = f"{caller} may not call {service}"
    calling = _find_workload(deployments, caller)
    if isinstance(calling, str):
        return f"{problem}: {calling}"
    called = _find_workload(deployments, service)
    if isinstance(called, str):
        return f"{problem}: {called}"
    if calling.network == "none":
        return f"{problem}: the caller has no network"
    if deployment_of(caller) == deployment_of(service) and policy.are_separated(calling, called):
        return (
            f"{problem}: they share no network; add {called.networks[0]} to the caller's networks"
        )
    lines = " and ".join(_missing(caller, calling, service, called))
    return f"{problem}: add {lines}" if lines else ""


def explain_allowed_connection(caller: str, service: str) -> str:
    """Return the manifest lines that allow a workload to call a service."""
    deployment = deployment_of(service)
    if deployment_of(caller) == deployment:
        return f"both belong to {deployment}, and no `networks` separate them"
    calls = f'calls = ["{service}"] in {_section(caller)}'
    return f'{calls}, accepts = ["{caller}"] in {_section(service)}'


def explain_denied_logs(
    deployments: Mapping[str, Deployment], collector: str, producer: str
) -> str:
    """Return what is missing for a collector to read logs, if only one side allows it."""
    problem = f"{collector} may not read the logs of {producer}"
    reader = _find_workload(deployments, collector)
    if isinstance(reader, str):
        return f"{problem}: {reader}"
    if isinstance(writer := _find_workload(deployments, producer), str):
        return f"{problem}: {writer}"
    if producer not in reader.logs_from:
        return f'{problem}: add logs_from = ["{producer}"] to {_section(collector)}'
    return f'{problem}: add logs_to = ["{collector}"] to {_section(producer)}'


def _find_workload(deployments: Mapping[str, Deployment], name: str) -> Workload | str:
    """Return the named workload, or a message on what does not exist."""
    deployment, _, workload = name.partition("/")
    if deployment not in deployments:
        return f"there is no deployment {deployment}{_suggestion(deployment, deployments)}"
    known = deployments[deployment].workloads_by_name
    if workload not in known:
        return f"{deployment} has no workload {workload}{_suggestion(workload, known)}"
    return known[workload]


def _suggestion(name: str, known: Mapping[str, object]) -> str:
    match = closest_match(name, sorted(known))
    return f"; did you mean {match}?" if match else ""


def _missing(caller: str, calling: Workload, service: str, called: Workload) -> Iterator[str]:
    """Yield the manifest lines that must be added to allow a call, each with its section."""
    is_sibling = deployment_of(caller) == deployment_of(service)
    if not (policy.is_service(called) if is_sibling else policy.service_ports(called)):
        yield f"serves = [ … ] to {_section(service)}"
    if is_sibling:
        return
    if service not in calling.all_calls:
        yield f'calls = ["{service}"] to {_section(caller)}'
    if caller not in called.accepts:
        yield f'accepts = ["{caller}"] to {_section(service)}'


def _section(name: str) -> str:
    deployment, _, workload = name.partition("/")
    return f"[workload.{workload}] of {deployment}"
