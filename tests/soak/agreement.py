"""Checks that what Tutti reports agrees with what a client outside the fleet sees.

The check knows nothing about the fault, so it applies to every kind. Times are monotonic seconds.
"""

import json
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.soak.observations import Attempt
from tests.support.labs import Lab

OUTAGE_REPORTED_AFTER = 60.0
SERVICE_REPORTED_AFTER = 30.0
"""Seconds in which a replica that serves has passed a health check, and its device reported it."""
LOOK_AHEAD = 5.0
"""Seconds. The hub may learn of a change before the client's next request does."""
REQUEST_TIMEOUT = 5.0
"""Seconds after which every request has ended."""
CHECK_DELAY = LOOK_AHEAD + REQUEST_TIMEOUT
"""Seconds until a report can be checked."""
REPORT_INTERVAL = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Service:
    """Something that a client uses, and the client's requests."""

    name: str
    deployment: str
    workloads: tuple[str, ...]
    """A request needs one replica of each."""
    device: str = ""
    """The device of the first workload's replica, if the client can use no other."""
    attempts: list[Attempt] = field(default_factory=list)
    """If an attempt's reply is a device's name, the replica on that device has answered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HubReport:
    """The output of `edgectl ps` and `edgectl status`."""

    started_at: float
    ended_at: float
    replicas: Sequence[Mapping]
    is_ok: bool
    """Whether `status` has printed OK or exited with 0."""
    deployments: Mapping[str, str]
    """Name → its state in `status`."""


def check_report(report: HubReport, service: Service) -> Iterator[str]:
    """Yield a sentence for each contradiction between a report and a service's requests."""
    yield from _find_hidden_outages(report, service)
    yield from _find_false_outages(report, service)


def _find_hidden_outages(report: HubReport, service: Service) -> Iterator[str]:
    """A replica that is kept from its clients for a minute is not healthy, and status is not OK."""
    rows = [_replicas_of(report, service, workload) for workload in service.workloads]
    minute = _attempts_around(report, service, OUTAGE_REPORTED_AFTER)
    if minute and all(each.error for each in minute):
        outage = f"{service.name} has failed for a minute"
        if all(any(row["healthy"] for row in group) for group in rows):
            yield f"{outage}, but ps shows {', '.join(service.workloads)} as healthy"
        if report.is_ok:
            yield f"{outage}, but status is OK"
    elif minute:
        silent = {e.reply for e in service.attempts if e.started_at < minute[0].started_at}
        silent -= {each.reply for each in minute}
        for row in rows[0]:
            if row["healthy"] and row["node"] in silent:
                replica = f"{service.name} on {row['node']}"
                yield f"{replica} has not answered for a minute, but ps shows it as healthy"


def _find_false_outages(report: HubReport, service: Service) -> Iterator[str]:
    """A replica that serves is not called down. The hub may say that it does not know."""
    recent = _attempts_around(report, service, SERVICE_REPORTED_AFTER)
    if recent and not any(each.error for each in recent):
        for workload in service.workloads:
            group = _replicas_of(report, service, workload)
            if not any(row["healthy"] or row["state"] == "unknown" for row in group):
                states = ", ".join(sorted({row["state"] for row in group})) or "missing"
                yield f"{service.name} serves, but ps shows {workload} as not healthy ({states})"
        if report.deployments.get(service.deployment) == "down":
            yield f"{service.name} serves, but status calls {service.deployment} down"


def _replicas_of(report: HubReport, service: Service, workload: str) -> list[Mapping]:
    device = service.device if workload == service.workloads[0] else ""
    return [
        row
        for row in report.replicas
        if (row["deployment"], row["workload"]) == (service.deployment, workload)
        if device in {"", row["node"]}
    ]


def _attempts_around(report: HubReport, service: Service, before: float) -> list[Attempt]:
    """Return the requests from ``before`` a report until just after it, if they cover that time."""
    start = report.started_at - before
    end = report.ended_at + LOOK_AHEAD
    attempts = sorted(service.attempts, key=lambda attempt: attempt.started_at)
    if not attempts or attempts[0].started_at > start or attempts[-1].started_at < end:
        return []
    return [each for each in attempts if each.ended_at >= start and each.started_at <= end]


class HubWatcher:
    """Collects the hub's reports in a thread, and compares them with the clients' requests."""

    def __init__(self, lab: Lab, services: Sequence[Service]) -> None:
        self.reports: list[HubReport] = []
        self.checked = 0
        """How many of the reports `find_contradictions` has checked."""
        self._lab = lab
        self._services = services
        self._stopping = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(max_workers=1) as pool:
            loop = pool.submit(self._loop)
            try:
                yield
            finally:
                self._stopping.set()
                loop.result()

    def find_contradictions(self) -> list[str]:
        """Check the new reports whose requests have ended; return each contradiction once."""
        complete_before = time.monotonic() - CHECK_DELAY
        reports = [e for e in self.reports[self.checked :] if e.ended_at < complete_before]
        self.checked += len(reports)
        found: dict[str, list[HubReport]] = {}
        for report in reports:
            for service in self._services:
                for text in check_report(report, service):
                    found.setdefault(text, []).append(report)
        return [f"{text}; {_describe(group)}" for text, group in found.items()]

    def _loop(self) -> None:
        while not self._stopping.wait(REPORT_INTERVAL):
            started_at = time.monotonic()
            ps = self._lab.edgectl("ps", "-o", "json", code=None)
            status = self._lab.edgectl("status", "-o", "json", code=None)
            if not (ps.stdout and status.stdout):
                continue  # the hub is unreachable, so it has claimed nothing
            overview = json.loads(status.stdout)
            report = HubReport(
                started_at=started_at,
                ended_at=time.monotonic(),
                replicas=json.loads(ps.stdout),
                is_ok=overview["ok"] or not status.returncode,
                deployments={
                    each["name"]: "unknown" if each.get("may_serve") else each["state"]
                    for each in overview["deployments"]
                },
            )
            self.reports.append(report)


def _describe(reports: Sequence[HubReport]) -> str:
    first_at = time.time() - time.monotonic() + reports[0].started_at
    return f"in {len(reports)} reports from {time.strftime('%T', time.localtime(first_at))}"
