"""Derives conditions and problems from the texts that devices report.

This is the only module that parses such text. A report lacks its conditions if it was too large, or
if it is the first of a connection from a device up to 0.6.0. The texts are those of released
programs, so they never change. A new kind of condition needs nothing here.
"""

import re

from msgspec.structs import replace

from edge.documents import Report, schemas
from edge.model import Condition, DeviceProblem, conditions
from edge.model.conditions import Promotion
from edge.util.text_utils import quoted_command
lazy from edge.api.nodes import NodeRow
lazy from edge.services import firewalls  # it loads the scheduler

RUNTIME_PROBLEM = "runtime"
"""The kind of problem of a device that cannot run containers."""
FIREWALL_PROBLEM = "firewall"
CDI_PROBLEM = "cdi"

_BOOT_WAIT = "it may still be booting, so "
_ROTATION_PREFIXES = {
    "waiting": "secret rotation pending: ",
    "baking": "secret rotation in progress: ",
    "failed": "secret rotation failed: ",
}
_EXIT_REGEX = r"ended with exit code (-?\d{1,10})"
_PROMOTE_REGEX = r"edgectl volumes promote ([\w-]+/[\w-]+)@([\w-]+)(?: (--[\w-]+))?"


def translate_report(report: Report) -> Report:
    """Return a report with the typed fields that its device could not send."""
    report = schemas.restore_upgrade_status(report)
    if schemas.CONDITIONS_CAPABILITY in report.schemas:
        return report
    failures = {(each.slot, each.version): each.reason for each in report.failures}
    replicas = []
    for status in report.replicas:
        failure = failures.get((status.slot, status.version), "")
        replicas.append(replace(status, conditions=_parse_reason(status.reason, failure)))
    neighbours = (
        replace(each, is_awaited=each.reason.startswith(_BOOT_WAIT)) for each in report.neighbours
    )
    return replace(report, replicas=tuple(replicas), neighbours=tuple(neighbours))


def device_problems(row: NodeRow) -> tuple[DeviceProblem, ...]:
    """Return all problems of a device, including those that have a field of their own."""
    problems: list[DeviceProblem] = []
    if row.trouble:
        advice = "fix the reported problem on the device"
        problems.append(DeviceProblem(RUNTIME_PROBLEM, row.trouble, advice))
    problems += row.problems
    if row.firewall:
        summary = firewalls.describe_blocking_firewall(row.firewall)
        advice = f"on {row.name}: {firewalls.allow_containers_command(row.firewall)}"
        problems.append(DeviceProblem(FIREWALL_PROBLEM, summary, advice))
    for text in row.cdi_problems:
        summary, _, remedy = text.rpartition("; ")
        advice = f"on {row.name}: {remedy}" if summary else ""
        problems.append(DeviceProblem(CDI_PROBLEM, summary or text, advice, is_limitation=True))
    return tuple(problems)


def is_unknown_call_error(message: str) -> bool:
    """Return whether a remote call failed because the device is too old to know it."""
    return message.endswith("this device's edge-node is too old")


def _parse_reason(reason: str, failure: str) -> tuple[Condition, ...]:
    """Return a replica's conditions; ``failure`` is the reason of its reported crash loop."""
    if not (reason or failure):
        return ()
    parsed = [_parse_rotation(reason), _parse_promotion(reason)]
    if match := re.match(_EXIT_REGEX, reason) or re.match(_EXIT_REGEX, failure):
        parsed.append(conditions.create(conditions.EXIT, match[1]))
    if problem := reason.partition("log forwarding: ")[2]:
        parsed.append(conditions.create(conditions.LOG_FORWARDING, "failed", problem=problem))
    if command := quoted_command(reason):
        parsed.append(conditions.advise(command))
    return tuple(filter(None, parsed))


def _parse_rotation(reason: str) -> Condition | None:
    reason = re.sub(r"^value change ", "secret rotation ", reason)
    state = next((e for e, prefix in _ROTATION_PREFIXES.items() if reason.startswith(prefix)), "")
    if state != "failed":
        return conditions.create(conditions.ROTATION, state) if state else None
    listed = reason.partition("with the new value of ")[2].partition(":")[0]
    secrets = " ".join(name for name in listed.split(", ") if "/" in name or "@{" in name)
    return conditions.create(conditions.ROTATION, state, secrets=secrets)


def _parse_promotion(reason: str) -> Condition | None:
    match = re.search(_PROMOTE_REGEX, reason)
    if match is None:
        return None
    promotion = Promotion(*match.groups(""))
    if promotion.node == "NODE":
        return conditions.create(conditions.RECOVERY, "restore")
    summary, _, remedy = reason.partition("; ")
    return promotion.to_condition(summary if remedy.endswith(promotion.command) else "")
