"""Merges a container's readiness, liveness and startup probes into one health check."""

from urllib.parse import quote

from edge.ctl.kubernetes import environment
from edge.ctl.kubernetes.drafts import DeploymentDraft, PodDraft, WorkloadDraft
from edge.ctl.kubernetes.fields import ObjectField
from edge.model import Health
from edge.units import format_exact_duration

PROBE_KEYS = ("readinessProbe", "livenessProbe", "startupProbe")
DEFAULT_PERIOD_SECONDS = 10
DEFAULT_FAILURES = 3
URL_CHARACTERS = "/?&=%:@+,;!$'()*"
Check = dict[str, object]


def translate_probes(deployment: DeploymentDraft, pod: PodDraft, workload: WorkloadDraft) -> None:
    probes = {key: workload.container[key] for key in PROBE_KEYS}
    probes = {key: probe for key, probe in probes.items() if probe.has_content}
    if "run" in workload.table:
        for probe in probes.values():
            probe.mark_handled()
            deployment.report.ignore("probes of jobs")
        return
    checks = {key: _read_check(deployment, pod, workload, probe) for key, probe in probes.items()}
    usable = [key for key in probes if checks[key]]
    restarts = "livenessProbe" in usable and checks["livenessProbe"] == checks[usable[0]]
    # A check that restarts the container must be as patient as the liveness probe was.
    chosen = "livenessProbe" if restarts else next(iter(usable), "")
    for key, probe in probes.items():
        if key != chosen:
            probe.mark_handled()
    if not chosen:
        return
    probe = probes[chosen]
    health = checks[chosen] | _timing(probe, workload.container["startupProbe"])
    if not restarts:
        health["restart"] = False
    if "livenessProbe" in usable and not restarts:
        text = "This is the readiness probe. The liveness probe made another check."
        workload.comment("health", text)
        deployment.report.ignore(f"livenessProbe of {workload.name}")
    if "tcp" in health and not probe["tcpSocket"]:
        reason = "HTTPS, gRPC or headers"
        workload.comment("health", f"The probe used {reason}; this only opens a connection.")
        deployment.report.note(f"{workload.name} has a TCP check instead of a probe with {reason}")
    workload.set("health", health, probe)


def _read_check(
    deployment: DeploymentDraft, pod: PodDraft, workload: WorkloadDraft, probe: ObjectField
) -> Check:
    """Return the `http`, `tcp` or `command` of a probe; nothing if it cannot be translated."""
    if probe["exec"]:
        return {
            "command": environment.expand_arguments(deployment, workload, probe["exec"]["command"])
        }
    action = probe["httpGet"] or probe["tcpSocket"] or probe["grpc"]
    action.mark_handled()
    if "network_from" in workload.table:
        deployment.report.note(f"{workload.name} has no network probe, because it is a sidecar")
        return {}
    port = pod.resolve_port(action["port"]) if action["port"] else 0
    if not port:
        problem = f"a probe of {workload.name} names no port of the pod"
        deployment.report.unresolved(action, f"{problem}: write the check in `health`")
        return {}
    address = f"{action['host'].text()}:{port}"
    is_plain = action["scheme"].text("HTTP") == "HTTP" and not action["httpHeaders"].has_content
    if probe["httpGet"] and is_plain:
        path = quote(action["path"].text().removeprefix("/"), URL_CHARACTERS, errors="replace")
        return {"http": f"http://{address}/{path}"}
    return {"tcp": address}


def _timing(probe: ObjectField, startup: ObjectField) -> Check:
    default = Health()
    timing: Check = {}
    period = _period(probe)
    if period != default.every:
        timing["every"] = format_exact_duration(period)
    timeout = probe["timeoutSeconds"].integer()
    if timeout > default.timeout:
        timing["timeout"] = format_exact_duration(timeout)
    allowance = probe["initialDelaySeconds"].integer()
    if startup.has_content:
        startup_delay = startup["initialDelaySeconds"].integer()
        allowance = max(allowance, startup_delay + _period(startup) * _failures(startup))
    if allowance:
        timing["start_period"] = format_exact_duration(allowance)
    if _failures(probe) != default.fail_after and probe.path != startup.path:
        timing["fail_after"] = _failures(probe)
    return timing


def _period(probe: ObjectField) -> int:
    return probe["periodSeconds"].integer() or DEFAULT_PERIOD_SECONDS


def _failures(probe: ObjectField) -> int:
    return probe["failureThreshold"].integer() or DEFAULT_FAILURES
