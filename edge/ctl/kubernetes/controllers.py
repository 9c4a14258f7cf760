"""Translates how a pod runs: its replicas or schedule, init containers and sidecars."""

import itertools
import re

from edge.ctl.kubernetes.drafts import DeploymentDraft, PodDraft, WorkloadDraft
from edge.ctl.kubernetes.fields import ObjectField
from edge.manifest.sections import JOB_TIMEOUT_RANGE, MAX_JOB_START_DELAY, RETRIES_MAX
from edge.util.units import format_exact_duration

DEFAULT_BACKOFF_LIMIT = 6
INIT_RETRIES = 5
"""Kubernetes retries an init container forever. Five retries end before a rollout's deadline."""
INIT_JOB_ADVICE = (
    "A rollback, a restart or a changed secret does not repeat such a job, but `edgectl run` does."
    " After it has run again, also for an edit, `edgectl restart` a service that reads its output."
)
INJECTION_ANNOTATIONS = {
    "k8s.v1.cni.cncf.io/networks": 'uses Multus: write network = "host" to join the LAN',
    "vault.hashicorp.com/agent-inject": "gets files from Vault: add them to `secrets`",
    "dapr.io/enabled": "gets a Dapr sidecar: add it as a workload",
}
_ZONE_PREFIX = re.compile(r"(?:CRON_)?TZ=(\S+)\s+")


def translate_controller(deployment: DeploymentDraft, pod: PodDraft) -> None:
    for workload in pod.workloads:
        workload.set_value("every", "*" if pod.is_per_device else "site", pod.owner.root)
    if pod.is_job:
        _translate_job(deployment, pod)
    else:
        _translate_service(deployment, pod)
    _chain_init_jobs(deployment, pod)
    _attach_sidecars(deployment, pod)
    for key, at in pod.template["metadata"]["annotations"].entries().items():
        if key in INJECTION_ANNOTATIONS and at.peek() != "false":
            deployment.report.unresolved(at, f"{pod.name} {INJECTION_ANNOTATIONS[key]}")


def _translate_service(deployment: DeploymentDraft, pod: PodDraft) -> None:
    spec = pod.owner.spec
    is_stateful = pod.owner.kind == "StatefulSet"
    if is_stateful and pod.replicas > 1:
        problem = f"{pod.name} is a StatefulSet of {pod.replicas} replicas, but is imported as one"
        advice = "configure it as a single server with `replicate`, or copy it for each member"
        deployment.report.unresolved(spec["replicas"], f"{problem}: {advice}")
        pod.replicas = 1
    if pod.replicas != 1:
        pod.main.set_value("replicas", pod.replicas, spec["replicas"])
    if pod.owner.kind == "Deployment" and spec["strategy"]["type"].text() == "Recreate":
        for workload in (pod.main, *pod.sidecars):
            workload.set_value("order", "stop-first", spec["strategy"])
    hostname = pod.spec["hostname"]
    if is_stateful and not pod.has_host_network:
        hostname.mark_handled()
        pod.main.set_value("hostname", pod.pod_name, pod.owner.root)


def _translate_job(deployment: DeploymentDraft, pod: PodDraft) -> None:
    is_scheduled = pod.owner.kind == "CronJob"
    spec = pod.owner.spec["jobTemplate"]["spec"] if is_scheduled else pod.owner.spec
    default_retries = DEFAULT_BACKOFF_LIMIT
    if pod.spec["restartPolicy"].text() == "Never" and pod.owner.kind == "Pod":
        default_retries = 0
    retries = min(spec["backoffLimit"].integer(default_retries), RETRIES_MAX)
    deadline = spec["activeDeadlineSeconds"].integer(pod.spec["activeDeadlineSeconds"].integer())
    has_limit = 0 < deadline <= JOB_TIMEOUT_RANGE[1]
    limits: dict[str, object] = {"retries": retries} if retries else {}
    limits["timeout"] = format_exact_duration(deadline) if has_limit else "none"
    first, *later = (*pod.init_jobs, pod.main)
    at = pod.owner.spec["schedule"] if is_scheduled else spec
    first.set_value("run", _trigger(pod, first) | limits, at)
    for workload in (*later, *pod.sidecars):
        workload.set_value("run", dict(limits), spec)
    if first.table["run"].keys().isdisjoint({"at", "called"}):
        first.comment("run", "Unlike a Kubernetes Job, this runs again at each revision.")
        deployment.report.note(f"{pod.name} runs again at each revision")


def _trigger(pod: PodDraft, first: WorkloadDraft) -> dict[str, object]:
    spec = pod.owner.spec
    trigger: dict[str, object] = {}
    if pod.owner.kind == "CronJob":
        schedule = spec["schedule"].required_text().replace("?", "*")
        prefix = _ZONE_PREFIX.match(schedule)
        trigger["at"] = schedule[prefix.end() :] if prefix else schedule
        zone = spec["timeZone"].text(prefix[1] if prefix else "UTC")
        if zone not in {"UTC", "Etc/UTC"}:
            trigger["zone"] = zone
        if late := spec["startingDeadlineSeconds"].integer():
            trigger["late"] = format_exact_duration(min(late, MAX_JOB_START_DELAY))
    if spec["suspend"].boolean():
        schedule_text = f" Its schedule was {trigger['at']}." if trigger else ""
        first.comment("run", f"It was suspended, so only `edgectl run` starts it.{schedule_text}")
        return {"called": True}
    return trigger


def _chain_init_jobs(deployment: DeploymentDraft, pod: PodDraft) -> None:
    if not pod.init_jobs:
        return
    at = pod.spec["initContainers"]
    for earlier, later in itertools.pairwise((*pod.init_jobs, pod.main)):
        later.append("needs", earlier.name, at)
    if not pod.is_job:
        for job in pod.init_jobs:
            job.set_value("run", {"retries": INIT_RETRIES}, at)
        first = pod.init_jobs[0]
        first.comment("run", "Runs once for each revision, with its own IP address.")
        first.comment("run", INIT_JOB_ADVICE)
    if (pod.is_job or len(pod.init_jobs) > 1) and not pod.is_per_device:
        deployment.together_reasons.append(f"the jobs of {pod.name} run in order")


def _attach_sidecars(deployment: DeploymentDraft, pod: PodDraft) -> None:
    for sidecar in pod.sidecars:
        at: ObjectField = sidecar.container
        if pod.init_jobs:
            sidecar.append("needs", pod.init_jobs[-1].name, at)
        if pod.is_job:
            problem = f"{sidecar.name} is a second container of a job, and cannot share its network"
            deployment.report.unresolved(at, f"{problem}: check that it ends, or remove it")
        elif not pod.has_host_network:
            sidecar.set_value("network", "none", at)
            sidecar.set_value("network_from", pod.name, at)
        if at.path[-2] == "initContainers":
            deployment.report.note(f"{sidecar.name} no longer starts before {pod.name}")
    if pod.sidecars and not (pod.is_per_device and pod.has_host_network):
        deployment.together_reasons.append(f"{pod.name} has a sidecar")
