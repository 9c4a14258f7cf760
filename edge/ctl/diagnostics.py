"""The checks of `edgectl doctor`: turn one fleet snapshot into findings with advice.

A *problem* breaks something now; a *warning* will break something later. Both come with
the next command to run. Rules shared with the hub's alerts are in `edge.health_rules` and
`edge.workload_health`.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice

from msgspec import Struct, field

from edge import health_rules, replicated_data, rollout_status, workload_health
from edge.api.alerts import AlertRow
from edge.api.blobs import ImageStore
from edge.api.broker import BrokerCheck
from edge.api.deployments import RolloutRow
from edge.api.hub import NO_MQTT5_CAUSE, Event, HubRow, HubStorage
from edge.api.nodes import NodeRow, ReplicaRow
from edge.api.upgrades import UpgradeProgress
from edge.ctl.failover.voter_status import VoterStatus
from edge.ctl.net import dns_status
from edge.ctl.output import tables
from edge.ctl.output.findings import Finding, passed_finding, problem_finding, warning_finding
from edge.ctl.secrets import rotation
from edge.ctl.waiting import upgrade as upgrade_progress
from edge.disk_space import DISK_FULL_PROBLEM
from edge.documents import Deployment, compatible, schemas
from edge.documents.voices import FAILOVER_PLAN_DEVICES_MAX
from edge.health_rules import CLOCK_SKEW_MAX, CLOCK_SYNC_COMMAND
from edge.mqtt.events import MQTT5_REQUIRED_MESSAGE
from edge.placement.left_behind import LeftBehindVolume
from edge.replicated_data import DeviceData
from edge.services import firewalls
from edge.text_utils import join_truncated, pluralise
from edge.units import DAY
from edge.workload_health import WorkloadInput

CERTIFICATE_WARNING_SECONDS = 14 * DAY  # the hub renews long before this
MAX_LISTED = 5


class DoctorInput(Struct, frozen=True, kw_only=True):
    """The fleet state that `edgectl doctor` checks. Unavailable values are None or empty."""

    now: float
    operator: str
    key_ends_at: float | None
    """When this machine's operator key expires; None if the fleet does not trust the key."""
    certificate_ends_at: float | None = None
    hubs: tuple[HubRow, ...] = ()
    """The hub's instances: the leader and any standbys."""
    hub_storage: HubStorage = HubStorage()
    image_store: ImageStore = ImageStore()
    hub_clock: float | None = None
    hub_asks_for: str = ""
    """The data that a restored hub is still recovering from the devices; "" if none."""
    are_hub_keys_backed_up: bool = True
    """Whether the hub's keys have an encrypted backup, in case the hub's disk is lost."""
    broker_problem: str = ""
    nodes: tuple[NodeRow, ...] = ()
    replicas: tuple[ReplicaRow, ...] = ()
    effective: Mapping[str, Deployment] = field(default_factory=dict)
    """Like `deployments`, but with the rollback target of a revision that was rolled back."""
    previous: Mapping[str, Deployment] = field(default_factory=dict)
    """The old revision of each unfinished rollout."""
    deployments: Mapping[str, Deployment] = field(default_factory=dict)
    rollouts: tuple[RolloutRow, ...] = ()
    upgrade: UpgradeProgress = UpgradeProgress()
    left_behind: tuple[LeftBehindVolume, ...] = ()
    detached: tuple[str, ...] = ()
    """Volumes that were created for an image's VOLUME paths and that no replica mounts any more."""
    placement: tuple[health_rules.Diagnosis, ...] = ()
    """Devices that lack a label's value, and replicas that have piled up on one device."""
    alerts: tuple[AlertRow, ...] = ()
    maintenance: Mapping[str, float] = field(default_factory=dict)
    """Maps each site in maintenance to the time when its maintenance ends."""
    events: tuple[Event, ...] = ()
    counters: Mapping[str, int] = field(default_factory=dict)
    """How many messages the hub has rejected, by message kind and reason."""
    missing_secrets: tuple[str, ...] = ()
    unsealed_secrets: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Maps each secret to the devices that lack its newest version."""
    unapproved_devices: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """Maps each deployment with secrets to the devices that are not approved to receive them."""
    refused_logins: Mapping[str, str] = field(default_factory=dict)
    """Maps each registry that rejects the fleet's login to its error message."""
    voters: tuple[VoterStatus, ...] = ()
    """The quorum status of each site that has a quorum, or needs one for ``strict`` replicas."""
    dns_sites: tuple[str, ...] = ()
    """The sites whose devices should answer DNS queries from the LAN."""
    documents: tuple[str, ...] = ()
    """Warnings about signed documents from the hub that are invalid, outdated or missing."""
    lapsed_operators: tuple[str, ...] = ()
    """The removed or expired operators whose devices need a countersignature."""
    missed_deletions: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Deployment name → the devices that still have it, and reject its deletion."""
    lapsed_rollbacks: Mapping[str, str] = field(default_factory=dict)
    """Deployment name → why new devices would reject the revision that it rolled back to."""
    lapsed_revisions: Mapping[str, str] = field(default_factory=dict)
    """Deployment name → why new devices would reject its newest revision."""
    would_be_refused: Mapping[str, str] = field(default_factory=dict)
    """Maps each deployment that could not be deployed again as it is to the reason."""


def run_checks(snapshot: DoctorInput) -> tuple[Finding, ...]:
    """Return the findings of all checks, in the order in which to fix them."""
    return tuple(finding for check in _CHECKS for finding in check(snapshot))


def _key(fleet: DoctorInput) -> Iterator[Finding]:
    name = fleet.operator
    ends = fleet.key_ends_at
    if ends is None:
        text = "this machine's key is not a trusted operator key"
        yield problem_finding(
            "key", text, "run edgectl operator add on the machine with the root key"
        )
    elif diagnosis := health_rules.check_operator_key_expiry(name, ends - fleet.now):
        yield (problem_finding if ends <= fleet.now else warning_finding)("key", *diagnosis)
    else:
        yield passed_finding("key", f"key of {name} expires in {_format_days(ends - fleet.now)}")


def _certificate(fleet: DoctorInput) -> Iterator[Finding]:
    ends = fleet.certificate_ends_at
    if ends is None:
        return
    text = f"hub certificate expires in {_format_days(ends - fleet.now)}"
    if ends <= fleet.now + CERTIFICATE_WARNING_SECONDS:
        advice = "check the hub's log: it should have renewed the certificate"
        yield warning_finding("certificate", text, advice)
    else:
        yield passed_finding("certificate", text)


def _hubs(fleet: DoctorInput) -> Iterator[Finding]:
    for hub in fleet.hubs:
        text = f"{hub.summary}, for {tables.format_age(hub.since, fleet.now)}"
        if hub.role == "silent":
            yield warning_finding("hubs", text, "on that hub: systemctl restart edge-hub")
        else:
            yield passed_finding("hubs", text if fleet.hubs[1:] else f"{text}; no standby")


def _hub_storage(fleet: DoctorInput) -> Iterator[Finding]:
    if diagnosis := health_rules.check_hub_writes(fleet.hub_storage):
        yield problem_finding("hub", *diagnosis)
    elif diagnosis := health_rules.check_hub_disk(fleet.hub_storage):
        yield warning_finding("hub", *diagnosis)


def _images(fleet: DoctorInput) -> Iterator[Finding]:
    for missing in health_rules.check_missing_images(fleet.image_store).values():
        yield problem_finding("images", *missing)
    if diagnosis := health_rules.check_image_store(fleet.image_store):
        yield warning_finding("images", *diagnosis)
    single = [e.image for e in fleet.image_store.images if e.current and e.stored and e.copies == 1]
    if single and len(fleet.hubs) > 1:
        text = f"only the leader hub has {join_truncated(sorted(set(single)))}"
        yield warning_finding("images", text, "on a follower hub: journalctl -u edge-hub")


def _recovery(fleet: DoctorInput) -> Iterator[Finding]:
    if fleet.hub_asks_for:
        text = f"the hub is paused while it recovers {fleet.hub_asks_for} from the devices"
        advice = "wait a minute; then redeploy any deployment that `edgectl events` reports as lost"
        yield warning_finding("hub", text, advice)
    if not fleet.are_hub_keys_backed_up:
        text = "the hub's keys are not backed up: if its disk fails, devices must re-enrol"
        advice = "edgectl hub adopt URL --fingerprint FINGERPRINT (edge-hub status shows both)"
        yield warning_finding("hub", text, advice)


def _clock(fleet: DoctorInput) -> Iterator[Finding]:
    if fleet.hub_clock is None:
        return
    skew = fleet.hub_clock - fleet.now
    if abs(skew) > CLOCK_SKEW_MAX:
        side = "ahead of" if skew > 0 else "behind"
        text = f"the hub's clock is {abs(skew):.0f} s {side} this machine's"
        yield warning_finding("clock", text, f"where the clock is wrong, run: {CLOCK_SYNC_COMMAND}")
    else:
        yield passed_finding("clock", "the clocks of the hub and this machine are in sync")


def _broker(fleet: DoctorInput) -> Iterator[Finding]:
    events = [e for e in fleet.events if e.subject == "broker" and not e.node]
    if events and events[-1].cause == NO_MQTT5_CAUSE:
        advice = "edge-hub broker FOLDER --for PRODUCT"
        yield problem_finding("broker", MQTT5_REQUIRED_MESSAGE, advice)
    elif fleet.broker_problem:
        advice = "start the MQTT broker, or the hub that runs it; workloads are not affected"
        yield problem_finding("broker", fleet.broker_problem, advice)
    elif events and events[-1].kind == "disconnected":
        text = f"the hub is not connected to the broker: {events[-1].text}"
        yield problem_finding("broker", text, "check the hub's log and its route to the broker")
    else:
        yield passed_finding("broker", "reachable, with a valid fleet certificate")


def broker_test_to_finding(check: BrokerCheck) -> Finding:
    """Convert the result of one of the hub's broker tests to a finding."""
    finding = {"ok": passed_finding, "problem": problem_finding}.get(check.level, warning_finding)
    return finding("broker", check.text, check.advice)


def _documents(fleet: DoctorInput) -> Iterator[Finding]:
    for name in fleet.lapsed_operators:
        yield problem_finding("documents", *health_rules.diagnose_lapsed_devices(name))
    for name, devices in fleet.missed_deletions.items():
        yield problem_finding("documents", *health_rules.diagnose_missed_deletion(name, devices))
    advice = (
        "if a removed operator signed it, deploy or set it again; "
        "after a hub restore, wait for the hub to recover it from the devices"
    )
    for text in fleet.documents[:MAX_LISTED]:
        yield warning_finding("documents", text, advice)
    if (more := len(fleet.documents) - MAX_LISTED) > 0:
        yield warning_finding("documents", f"and {more} more", "fix these, then run doctor again")


ADVICE_BY_DEVICE_STATE = {
    "offline": "check the device's power and network; run edge-node status on the device",
    "dead": "check the device's power and network; its replicas failed over where possible",
    "partitioned": "check the network between the device and its neighbours",
    "cut from hub": "check the device's uplink; its replicas keep running but get no updates",
    "relayed": "check the device's uplink; its replicas keep running but get no updates",
    "pending": "edgectl node approve NAME, if you recognise the device",
    "leaving": "the device has handed over its replicas and rejoins when edge-node starts",
    "drained": "edgectl node uncordon NAME, when the device should run replicas again",
    "cordoned": "edgectl node uncordon NAME, when the device should accept new replicas",
}
"""The advice for each device state that `edgectl doctor` warns about."""


def _nodes(fleet: DoctorInput) -> Iterator[Finding]:
    for state, next_step in ADVICE_BY_DEVICE_STATE.items():
        matching = [row.name for row in fleet.nodes if row.state == state]
        if matching:
            names = " ".join(matching) if len(matching) <= MAX_LISTED else "NAME"
            advice = next_step.replace("NAME", names)
            yield warning_finding("devices", f"{_list_names(matching)} {state}", advice)
    members = [row for row in fleet.nodes if row.state != "revoked"]
    for row in members:
        if row.alarm:
            advice = f"edgectl node revoke {row.name}, then enrol the genuine device again"
            yield problem_finding("devices", f"{row.name}: {row.alarm}", advice)
    ready = sum(row.state == "ready" for row in members)
    if members:
        yield passed_finding("devices", f"{ready} of {len(members)} are ready")
    else:
        advice = "create a join file with edgectl token create"
        yield warning_finding("devices", "no device has joined this hub", advice)


def _not_ready(fleet: DoctorInput) -> Iterator[Finding]:
    """Report devices that cannot run containers, each with its own reason."""
    not_ready = [row for row in fleet.nodes if row.state == "not ready"]
    for row in not_ready[:MAX_LISTED]:
        text = f"{row.name} is not ready: {row.reason}"
        yield problem_finding("devices", text, "fix the reported problem on the device")


def _device_problems(fleet: DoctorInput) -> Iterator[Finding]:
    """Report the fallbacks and faults that devices detect themselves, a few of each kind."""
    counts: Counter[str] = Counter()
    for row in fleet.nodes:
        if row.state == "revoked":
            continue
        for problem in row.problems:
            counts[problem.kind] += 1
            if counts[problem.kind] <= MAX_LISTED:
                finding = warning_finding if problem.is_limitation else problem_finding
                yield finding("devices", f"{row.name}: {problem.summary}", problem.advice)
    for kind, count in counts.items():
        if count > MAX_LISTED:
            text = f"{kind}: the same on {pluralise(count - MAX_LISTED, 'more device')}"
            yield warning_finding("devices", text, "edgectl status -o json")


def _firewalls(fleet: DoctorInput) -> Iterator[Finding]:
    """Report devices on which a host firewall drops container traffic."""
    for row in [each for each in fleet.nodes if each.firewall][:MAX_LISTED]:
        text = f"{row.name}: {firewalls.describe_blocking_firewall(row.firewall)}"
        command = firewalls.allow_containers_command(row.firewall)
        yield problem_finding("devices", text, f"on {row.name}: {command}")


def _cdi_specs(fleet: DoctorInput) -> Iterator[Finding]:
    """Report the CDI spec files that Podman cannot use."""
    members = (row for row in fleet.nodes if row.state != "revoked")
    problems = ((row.name, each) for row in members for each in row.cdi_problems)
    for name, text in islice(problems, MAX_LISTED):
        problem, _, remedy = text.rpartition("; ")
        yield warning_finding("devices", f"{name}: {problem}", f"on {name}: {remedy}")


def _site_dns(fleet: DoctorInput) -> Iterator[Finding]:
    for site in sorted(fleet.dns_sites):
        yield from islice(dns_status.check_site_dns(fleet.nodes, site), MAX_LISTED)


def _disks(fleet: DoctorInput) -> Iterator[Finding]:
    """Report devices with a full disk, where replicas may fail at any time."""
    unexplained = (e for e in fleet.nodes if all(p.kind != DISK_FULL_PROBLEM for p in e.problems))
    full = [(row.name, tables.disk_warning(row)) for row in unexplained]
    for name, what in [each for each in full if each[1]][:MAX_LISTED]:
        advice = health_rules.low_disk_space_advice(name)
        yield problem_finding("devices", f"{name}: {what}", advice)


DIRECTLY_CHECKED_ALERT_KINDS = frozenset(
    {
        "data-left-behind",
        "replication-lag",
        "volume-vanished",
        "device-degraded",
        "replica-unhealthy",
        "job-failed",
        "job-missed",
        "hub-write-failed",
        "hub-disk-filling",
        "image-missing",
        "image-store-filling",
    }
)


def _is_checked_directly(alert: AlertRow, fleet: DoctorInput) -> bool:
    """Return whether another check reports the current state; an alert outlasts its cause."""
    if alert.kind != "workload-down":
        return alert.kind in DIRECTLY_CHECKED_ALERT_KINDS
    # Only the hub knows that a per-device workload matches no device.
    without_replicas = {
        f"{name}/{workload.name}"
        for name, deployment in fleet.deployments.items()
        for workload in deployment.workloads
        if workload.every
    } - {f"{row.deployment}/{row.workload}" for row in fleet.replicas}
    return without_replicas.isdisjoint(alert.subjects)


def _alerts(fleet: DoctorInput) -> Iterator[Finding]:
    """Report the hub's active alerts, and the sites whose alerts are silenced."""
    alerts = [alert for alert in fleet.alerts if not _is_checked_directly(alert, fleet)]
    for alert in alerts[:MAX_LISTED]:
        text = f"{alert.text}, since {tables.format_time(alert.began_at)}"
        yield warning_finding("alerts", text, alert.advice)
    if len(alerts) > MAX_LISTED:
        yield warning_finding("alerts", f"and {len(alerts) - MAX_LISTED} more", "edgectl alerts")
    for site, until in sorted(fleet.maintenance.items()):
        text = f"alerts are silenced at site {site} until {tables.format_time(until)}"
        yield warning_finding("alerts", text, f"edgectl maintenance {site} --end")


def _placement(fleet: DoctorInput) -> Iterator[Finding]:
    for diagnosis in fleet.placement:
        yield warning_finding("placement", *diagnosis)


def _sites(fleet: DoctorInput) -> Iterator[Finding]:
    """Report sites that have more devices than failover supports per site."""
    sites: dict[str, list[NodeRow]] = {}
    for row in fleet.nodes:
        if row.state not in {"revoked", "pending"} and row.schema:
            sites.setdefault(row.site, []).append(row)
    for site, rows in sorted(sites.items()):
        limit = schemas.max_failover_plan_devices(row.schema for row in rows)
        if len(rows) <= limit:
            continue
        old = [row.name for row in rows if schemas.max_failover_plan_devices([row.schema]) == limit]
        excess = f"{len(rows) - limit} of {len(rows)} devices have no neighbours to monitor them"
        text = f"site {site}: {excess}, so their replicas cannot fail over"
        advice = f"enrol some devices at another site: {limit} devices is the limit per site"
        if limit < FAILOVER_PLAN_DEVICES_MAX:
            advice = f"upgrade edge-node on {_list_names(old)} to exceed {limit} devices per site"
        yield warning_finding("sites", text, advice)


UNSCHEDULABLE_ADVICE = (
    "fix the reason shown, or add a suitable device;"
    " a new device gets secrets only after edgectl node approve"
)


QUOTED_COMMAND_PATTERN = re.compile(r"`(edgectl [^`]+)`")


def extract_suggested_command(text: str, default: str) -> str:
    """Return the `edgectl` command quoted in a message, or the default advice."""
    match = QUOTED_COMMAND_PATTERN.search(text)
    return match[1] if match else default


def _workloads(fleet: DoctorInput) -> Iterator[Finding]:
    """Report workloads without a healthy replica, and jobs that failed or missed a run."""
    snapshot = WorkloadInput(
        now=fleet.hub_clock or fleet.now,
        replicas=fleet.replicas,
        deployments=fleet.deployments,
        device_states={row.name: row.state for row in fleet.nodes},
    )
    problems = [each for each in workload_health.find_problems(snapshot) if each.is_confirmed]
    for problem in problems[:MAX_LISTED]:
        subject = "workloads" if problem.kind == "workload-down" else "jobs"
        yield problem_finding(subject, problem.summary, problem.advice)
    if len(problems) > MAX_LISTED:
        text = f"and {pluralise(len(problems) - MAX_LISTED, 'more workload')} down, failed or late"
        yield problem_finding("workloads", text, "edgectl ps")


def _replicas(fleet: DoctorInput) -> Iterator[Finding]:
    replicas = workload_health.current_replicas(fleet.replicas)
    unhealthy: list[ReplicaRow] = []
    tolerated: list[ReplicaRow] = []
    for row in (each for each in replicas if not each.healthy):
        if workload_health.is_starting_run(row, fleet.hub_clock or fleet.now):
            continue
        is_tolerated = workload_health.is_tolerated_failure(row, fleet.deployments)
        (tolerated if is_tolerated and row.state == "failed" else unhealthy).append(row)
    for row in tolerated[:MAX_LISTED]:
        name = f"{row.deployment}/{row.workload}"
        text = f"the last run of function {name} failed on {row.node}: {row.reason}"
        yield warning_finding("jobs", text, f"edgectl runs {name}")
    for row in unhealthy[:MAX_LISTED]:
        name = f"{row.deployment}/{row.replica}"
        place = f" on {row.node}" if row.node else ""
        text = f"{name}{place} {row.state}: {row.reason or 'not healthy'}"
        advice = f"edgectl describe node {row.node}" if row.node else UNSCHEDULABLE_ADVICE
        yield problem_finding("replicas", text, extract_suggested_command(row.reason, advice))
    if len(unhealthy) > MAX_LISTED:
        text = f"and {len(unhealthy) - MAX_LISTED} more replicas that are not healthy"
        yield problem_finding("replicas", text, "edgectl ps")
    now = fleet.hub_clock or fleet.now
    looping = [each for each in replicas if workload_health.is_crash_looping(each, now)]
    for row in looping[:MAX_LISTED]:
        text = (
            f"{row.slot} on {row.node} has restarted {row.restarts} times, the last time just now"
        )
        yield problem_finding("replicas", text, f"edgectl logs {row.deployment}/{row.replica}")
    outdated = [each for each in replicas if each.healthy and 0 < each.revision < each.wanted]
    for row in outdated[:MAX_LISTED]:
        text = f"{row.slot} on {row.node} runs revision {row.revision} instead of {row.wanted}"
        yield warning_finding("replicas", text, f"edgectl why {row.slot}")
    if not (unhealthy or tolerated or looping or outdated):
        count = pluralise(len(replicas), "replica")
        yield passed_finding("replicas", f"{count}, all healthy" if replicas else "none")


def _downgraded_devices(fleet: DoctorInput) -> Iterator[Finding]:
    rows = [each for each in fleet.replicas if each.reason.endswith(compatible.RUNS_COPY_REASON)]
    for node in sorted({each.node for each in rows})[:MAX_LISTED]:
        names = join_truncated(sorted({each.deployment for each in rows if each.node == node}))
        text = f"{node} was downgraded, and runs {names} as Tutti 0.2.0 would"
        yield warning_finding("replicas", text, f"upgrade edge-node on {node}")


def _volumes(fleet: DoctorInput) -> Iterator[Finding]:
    for volume in fleet.left_behind[:MAX_LISTED]:
        yield problem_finding("volumes", f"{volume.summary}; {volume.remedies}", volume.command)
    if len(fleet.left_behind) > MAX_LISTED:
        text = f"and {len(fleet.left_behind) - MAX_LISTED} more volumes that were left behind"
        yield problem_finding("volumes", text, "edgectl volumes")
    if fleet.detached:
        text = f"no replica mounts the data in {_list_names(fleet.detached)} any more"
        advice = "mount the volume in the manifest, or delete its data: edgectl volumes remove"
        yield warning_finding("volumes", text, advice)


def _device_data(fleet: DoctorInput) -> list[DeviceData]:
    return [
        DeviceData(
            name=row.name,
            site=row.site,
            is_reporting=row.reporting,
            report_age=(fleet.hub_clock or fleet.now) - row.last_seen,
            data=row.data or (),
            volumes=row.volumes or (),
        )
        for row in fleet.nodes
        if row.state != "revoked"
    ]


def _replication(fleet: DoctorInput) -> Iterator[Finding]:
    devices = _device_data(fleet)
    running = fleet.effective or fleet.deployments
    lagging = [
        *replicated_data.find_lagging_units(running, devices, fleet.replicas, fleet.previous)
    ]
    for unit in lagging[:MAX_LISTED]:
        finding = warning_finding if unit.is_syncing_first_copy else problem_finding
        yield finding(
            "replication", unit.summary, extract_suggested_command(unit.problem, unit.advice)
        )
    if len(lagging) > MAX_LISTED:
        text = f"and {pluralise(len(lagging) - MAX_LISTED, 'more replica')} without a recent copy"
        yield problem_finding("replication", text, "edgectl ps")


def _vanished_volumes(fleet: DoctorInput) -> Iterator[Finding]:
    vanished = [*replicated_data.find_vanished_volumes(fleet.deployments, _device_data(fleet))]
    for volume in vanished[:MAX_LISTED]:
        yield problem_finding("volumes", volume.summary, volume.advice)
    if len(vanished) > MAX_LISTED:
        text = f"and {pluralise(len(vanished) - MAX_LISTED, 'more volume')} whose files vanished"
        yield problem_finding("volumes", text, "edgectl alerts")


def _diverged_volumes(fleet: DoctorInput) -> Iterator[Finding]:
    running = fleet.effective or fleet.deployments
    diverged = [*replicated_data.find_diverged_volumes(running, _device_data(fleet))]
    for volume in diverged[:MAX_LISTED]:
        yield problem_finding("volumes", volume.summary, volume.advice)
    if len(diverged) > MAX_LISTED:
        text = f"and {pluralise(len(diverged) - MAX_LISTED, 'more diverged volume')}"
        yield problem_finding("volumes", text, "edgectl volumes")


def _failed_moves(fleet: DoctorInput) -> Iterator[Finding]:
    """Report planned moves that failed; their replicas run on the source device again."""
    members = (row for row in fleet.nodes if row.state != "revoked")
    failed = [(row, data) for row in members for data in row.data or () if data.move == "failed"]
    for row, data in failed[:MAX_LISTED]:
        route = f"from {row.name} to {data.target}" if data.target else f"off {row.name}"
        text = f"moving {_list_names(data.slots)} {route} failed: {data.problem}"
        command = f"node drain {row.name}" if row.scheduling == "drained" else "move"
        yield warning_finding("moves", text, f"fix the cause, then run edgectl {command} again")
    if len(failed) > MAX_LISTED:
        text = f"and {pluralise(len(failed) - MAX_LISTED, 'more failed move')}"
        yield warning_finding("moves", text, "edgectl events")


def _deployments(fleet: DoctorInput) -> Iterator[Finding]:
    for name, why in sorted(fleet.lapsed_rollbacks.items()):
        text = f"{name} rolled back to a revision that new devices reject: {why}"
        risk = "its replicas cannot fail over to them"
        yield problem_finding("deployments", f"{text}; {risk}", "deploy a working revision")
    if lapsed := fleet.lapsed_revisions:
        names = _list_names(sorted(lapsed))
        why = lapsed[min(lapsed)]
        advice = "deploy again, or renew an expired key: edgectl operator renew, deploy-key renew"
        yield warning_finding("deployments", f"new devices cannot run {names}: {why}", advice)
    refused = sorted(fleet.would_be_refused.items())
    for name, why in refused[:MAX_LISTED]:
        text = f"{name} keeps running, but its next revision would be refused: {why}"
        advice = f"fix this before you deploy {name} again; new devices cannot run it until then"
        yield warning_finding("deployments", text, advice)
    if len(refused) > MAX_LISTED:
        names = _list_names(name for name, _ in refused[MAX_LISTED:])
        text = f"the next revision of {names} would also be refused"
        yield warning_finding("deployments", text, "edgectl plan FILE shows the reason")


DROPPED_EVENTS_COUNTER = "event: too-many"
"""The hub's counter of events dropped by its rate limit, which `doctor` does not report."""


REVOKED_DEVICE_REJECTION = "revoked"
"""The hub's reason for rejecting a revoked device's messages, which `doctor` ignores."""


def _refusals(fleet: DoctorInput) -> Iterator[Finding]:
    """Report the messages that the hub has rejected since it started."""
    counts = {
        name: count
        for name, count in fleet.counters.items()
        if count
        and name != DROPPED_EVENTS_COUNTER
        and not name.endswith(f": {REVOKED_DEVICE_REJECTION}")
    }
    if not counts:
        return
    last = [
        each.text
        for each in fleet.events
        if each.kind == "refused"
        and not each.node  # a device's own rejections are not in the hub's counters
        and f"{each.subject}: {each.cause}" in counts
    ][-1:]
    total = pluralise(sum(counts.values()), "message")
    text = f"{total} rejected since the hub started ({_list_names(counts)})"
    suffix = "".join(f", the last: {each}" for each in last)
    advice = "find the sender of the rejected messages with edgectl events"
    yield warning_finding("refusals", text + suffix, advice)


def _secrets(fleet: DoctorInput) -> Iterator[Finding]:
    for name in fleet.missing_secrets:
        yield problem_finding("secrets", *health_rules.diagnose_missing_secret(name))
    for name, devices in sorted(fleet.unsealed_secrets.items()):
        text = f"secret {name} was not delivered to {_list_names(devices)}"
        otherwise = f"; if a removed key signed it: edgectl secret set {name} --from-file FILE"
        advice = f"edgectl secret sync{otherwise if fleet.documents else ''}"
        not_approved = fleet.unapproved_devices.get(name.partition("/")[0], ())
        if unapproved := [device for device in devices if device in not_approved]:
            text += f"; not approved: {_list_names(unapproved)}"
            advice = f"edgectl node approve NAME, if you recognise the device; then {advice}"
        yield problem_finding("secrets", text, advice)


def _rotations(fleet: DoctorInput) -> Iterator[Finding]:
    rotating = [row for row in fleet.replicas if row.rotation not in {"", "current"}]
    for name in sorted({row.deployment for row in rotating}):
        progress = rotation.rotation_progress(name, fleet.replicas)
        text = f"{name}: {progress.summary}"
        if progress.failed:
            yield problem_finding("secrets", text, progress.advice)
        else:
            yield warning_finding("secrets", text, f"edgectl rollout status {name}")


def _rollouts(fleet: DoctorInput) -> Iterator[Finding]:
    for row in (each for each in fleet.rollouts if each.phase == "done"):
        if nodes := sorted({each.node for each in row.units if each.bad}):
            text = f"{row.name}: revision {row.version} is not running on {_list_names(nodes)}"
            retry = rollout_status.retry_command(row.name, row.version)
            advice = f"edgectl rollout status {row.name} shows why; retry with {retry}"
            yield problem_finding("rollouts", f"{text}, where it failed", advice)


def _blocked_rollouts(fleet: DoctorInput) -> Iterator[Finding]:
    """Report the rollouts that lack the devices or the health reports to continue."""
    for row in fleet.rollouts:
        subject = f"{row.name}: revision {row.version}"
        newest = fleet.deployments.get(row.name)
        is_stalled = row.phase == "paused" and not rollout_status.is_paused_by_operator(row)
        if row.stranded:
            problem, command = rollout_status.diagnose_blocked_devices(row)
            yield problem_finding("rollouts", f"{subject} is blocked: {problem}", command)
        elif is_stalled and newest and rollout_status.has_empty_wave(newest, row):
            advice = f"edgectl deploy FILE, or edgectl rollout promote {row.name}"
            yield problem_finding("rollouts", f"{subject} is paused: {row.reason}", advice)


def _upgrades(fleet: DoctorInput) -> Iterator[Finding]:
    """Report the versions in use, and the devices that hold up the newest upgrade."""
    current = fleet.upgrade
    advice = "edgectl upgrade status"
    versions = Counter(row.version for row in fleet.nodes if row.version and row.state != "revoked")
    if versions:
        counts = (f"{key} on {pluralise(count, 'device')}" for key, count in versions.most_common())
        yield passed_finding("versions", f"edge-node {join_truncated(counts)}")
    subject = f"upgrade {current.target}"
    if failed := [each.name for each in upgrade_progress.failed_devices(current)]:
        text = f"{subject} has failed or is stuck on {_list_names(failed)}"
        yield problem_finding("upgrade", text, advice)
    elif blocked := [each.name for each in current.devices if each.state == "blocked"]:
        yield warning_finding("upgrade", f"{subject} is blocked on {_list_names(blocked)}", advice)
    elif current.phase in {"paused", "halted"}:
        yield warning_finding("upgrade", f"{subject} is {current.phase}", advice)
    elif current.target:
        yield passed_finding("upgrade", f"{subject} is {current.phase}")


def _logins(fleet: DoctorInput) -> Iterator[Finding]:
    for name, why in sorted(fleet.refused_logins.items()):
        yield problem_finding("registries", why, f"edgectl registry login {name}")


def _voters(fleet: DoctorInput) -> Iterator[Finding]:
    online = {row.name for row in fleet.nodes if row.reporting}
    for voting in fleet.voters:
        site = voting.site
        advice = f"edgectl site voters {voting.site}"
        offline = sorted(set(voting.voters) - online)
        if not voting.version:
            text = (
                f"site {site} has no voters (quorum), so replicas with strict failover cannot run"
            )
            yield problem_finding("voters", text, f"{advice} --set N1,N2,N3")
        elif len(voting.voters) - len(offline) < voting.majority:
            text = f"site {site}: {_list_names(offline)} unreachable"
            yield warning_finding("voters", f"{text}; quorum needs {voting.majority}", advice)
        for gone in voting.gone:
            text = f"site {site}: voter {gone} is not an approved device of the site"
            yield warning_finding("voters", text, f"{advice} --remove {gone}")


_CHECKS: tuple[Callable[[DoctorInput], Iterator[Finding]], ...] = (
    _key,
    _hubs,
    _hub_storage,
    _images,
    _recovery,
    _clock,
    _certificate,
    _broker,
    _documents,
    _nodes,
    _not_ready,
    _device_problems,
    _firewalls,
    _cdi_specs,
    _site_dns,
    _disks,
    _sites,
    _secrets,
    _rotations,
    _rollouts,
    _blocked_rollouts,
    _upgrades,
    _logins,
    _voters,
    _deployments,
    _workloads,
    _replicas,
    _placement,
    _downgraded_devices,
    _vanished_volumes,
    _volumes,
    _replication,
    _diverged_volumes,
    _failed_moves,
    _alerts,
    _refusals,
)


def _list_names(names: Iterable[str]) -> str:
    return join_truncated(sorted(names), MAX_LISTED)


def _format_days(seconds: float) -> str:
    return f"{seconds / DAY:.0f} days"
