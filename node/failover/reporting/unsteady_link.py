"""Reports a problem if this device's network link keeps stalling.

Both ends of a link see a stall, so one stalled link does not show which device is at fault. A
device therefore reports the problem only if it lost contact with most of its neighbours.
"""

from netmesh.view import MeshView, SiteMemberList
from node.device.problems import DeviceProblems

PROBLEM = "unsteady-link"
SUMMARY = "unsteady link: it lost contact with its neighbours in the last hour"
"""The text has no counts or times, so that further stalls cause no further reports."""


def update_problem(problems: DeviceProblems, view: MeshView, roster: SiteMemberList) -> None:
    peers = [each for each in view.peers.values() if each.is_reachable or each.is_unsteady]
    if 2 * sum(each.is_unsteady for each in peers) <= len(peers):
        problems.resolve(PROBLEM)
        return
    advice = (
        "use a cable or improve its Wi-Fi signal, and check its load; or tolerate longer stalls"
        f" with `edgectl site failure-timeout {roster.site} DURATION`"
    )
    problems.report(PROBLEM, SUMMARY, advice, is_limitation=True)
