"""Translates a CronJob's schedule, time zone and concurrency policy."""

import itertools
import re
from datetime import date, timedelta

from edge.errors import EdgeError
from edge.manifest import cron
from edge.manifest.sections import JOB_TIMEOUT_RANGE, MAX_JOB_START_DELAY
from edge.tools.ctl.kubernetes.drafts import DeploymentDraft, PodDraft, WorkloadDraft
from edge.util import crontab
from edge.util.units import DAY, HOUR, MINUTE, format_exact_duration

FIELD_MAXIMA = (59, 23, 31, 12, 6)
"""The last value of each cron field in Kubernetes, where Sunday is only 0."""
SAMPLE_START = date(2024, 1, 1)
SAMPLE_DAYS = 8 * 366
"""The dates in which the shortest gap of a schedule is sought; they cover two leap years."""
_ZONE_PREFIX = re.compile(r"(?:CRON_)?TZ=(\S+)\s+")


def translate_schedule(
    deployment: DeploymentDraft, pod: PodDraft, first: WorkloadDraft
) -> dict[str, object]:
    """Return the ``at``, ``zone`` and ``late`` settings of ``run`` for a CronJob's schedule.

    ``first`` is the workload that the schedule starts: the first of the pod's containers to run.
    """
    spec = pod.owner.spec
    expression, zone = _read_schedule(pod)
    zone = spec["timeZone"].text(zone)
    trigger: dict[str, object] = {"at": expression}
    if zone not in {"", "UTC", "Etc/UTC"}:
        trigger["zone"] = zone
    if late := spec["startingDeadlineSeconds"].integer():
        trigger["late"] = format_exact_duration(min(late, MAX_JOB_START_DELAY))
    _minute, *fields = _to_numeric(expression).split() or [""]
    if not zone and not all(each.startswith("*") for each in fields):
        text = "the schedule is in UTC; if the cluster had another time zone, add `zone` to `run`"
        deployment.report.note_about(first.name, text)
        first.comment(
            "run", 'This is UTC. For local time, add a zone = "Europe/Berlin" or similar.'
        )
    return trigger


def choose_timeout(
    deployment: DeploymentDraft, pod: PodDraft, first: WorkloadDraft, deadline: int
) -> int:
    """Return the timeout for a CronJob's runs in seconds; 0 means none.

    ``deadline`` is the job's own limit in Kubernetes, or 0. Tutti skips a run while the previous
    one is active, as ``concurrencyPolicy: Forbid`` does. Under the other policies a timeout is
    always set, so that a run that hangs cannot block all later ones. The workload ``first`` gets a
    comment about that.
    """
    at = pod.owner.spec["concurrencyPolicy"]
    policy = at.text("Allow")
    if policy not in {"Allow", "Forbid", "Replace"}:
        raise at.error("cannot read this: write Allow, Forbid or Replace")
    if policy == "Forbid" or pod.owner.spec["suspend"].boolean():
        return deadline
    interval = int(_shortest_gap(_read_schedule(pod)[0]))
    if policy == "Replace":
        timeout = min(deadline or interval, interval)
    else:
        timeout = deadline or max(interval, int(HOUR))
    text = "A run is skipped while the previous one is active or retrying."
    first.comment("run", f"{text} The timeout ends an attempt that hangs.")
    if timeout != deadline:
        text = f"runs cannot overlap, so an attempt now ends after {format_exact_duration(timeout)}"
        deployment.report.note_about(pod.name, f"{text}; adjust `timeout` if it needs longer")
    return timeout


def _read_schedule(pod: PodDraft) -> tuple[str, str]:
    """Return a CronJob's schedule in the syntax of crontab(5), and its time zone or "".

    The zone is that of a prefix in the schedule, such as ``CRON_TZ=``.
    """
    schedule = pod.owner.spec["schedule"].required_text().replace("?", "*")
    prefix = _ZONE_PREFIX.match(schedule)
    expression = schedule[prefix.end() :] if prefix else schedule
    fields = expression.split()
    if len(fields) == len(FIELD_MAXIMA):
        minute, hour, day, month, weekday = map(_close_ranges, fields, FIELD_MAXIMA, strict=True)
        if {day, weekday}.isdisjoint({"*", "*/1"}):
            # Kubernetes then needs only one of the two to match, and crontab(5) only without a *.
            day = day.replace("*", "1-31")
            weekday = weekday.replace("*", "0-6")
        expression = f"{minute} {hour} {day} {month} {weekday}"
    return expression, prefix[1] if prefix else ""


def _close_ranges(field: str, last: int) -> str:
    """Rewrite each ``5/15`` in a cron field as ``5-59/15``."""
    parts = []
    for part in field.split(","):
        match = re.fullmatch(r"(\w+)/(\d+)", part)
        if match is None:
            parts.append(part)
        else:
            parts.append(match[1] if match[1] == str(last) else f"{match[1]}-{last}/{match[2]}")
    return ",".join(parts)


def _to_numeric(expression: str) -> str:
    """Return five numeric fields, or "" for an invalid schedule, which the validation reports."""
    try:
        numeric = cron.to_numeric(expression)
        crontab.read(numeric)
    except EdgeError, ValueError:
        return ""
    return numeric


def _shortest_gap(expression: str) -> float:
    """Return the shortest time between two runs of a cron expression, in seconds.

    The result is capped at the longest timeout that a job can have.
    """
    longest = JOB_TIMEOUT_RANGE[1]
    if not (numeric := _to_numeric(expression)):
        return longest
    schedule = crontab.read(numeric)
    times = [minutes * MINUTE for minutes in schedule.times]
    days = [e for e in range(SAMPLE_DAYS) if schedule.holds(SAMPLE_START + timedelta(days=e))]
    gaps = [later - earlier for earlier, later in itertools.pairwise(times)]
    gaps += ((b - a) * DAY + times[0] - times[-1] for a, b in itertools.pairwise(days))
    return min((*gaps, longest))
