"""Translates the status texts of Tutti 0.3.0 and earlier into conditions and problems.

This is the only module that parses such text. The hub applies it to the reports of older devices,
and `edgectl` to the rows of an older hub. The texts are those of released programs, so they never
change. A new kind of condition needs nothing here.
"""

from typing import TYPE_CHECKING

from edge.model import DeviceProblem
from edge.services import firewalls

if TYPE_CHECKING:  # devices do not load these
    from edge.api.nodes import NodeRow

RUNTIME_PROBLEM = "runtime"
"""The kind of problem of a device that cannot run containers."""
FIREWALL_PROBLEM = "firewall"
CDI_PROBLEM = "cdi"


def device_problems(row: "NodeRow") -> tuple[DeviceProblem, ...]:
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
