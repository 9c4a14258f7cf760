"""Checks the operator's placement constraints for any device of the site."""

from edge import placement
from edge.model import Workload
from edge.names import SiteName
from edge.trust import Ledger


def may_run_on(device: str, workload: Workload, ledger: Ledger) -> bool:
    """Return whether a device's approved site and labels, and its facts, allow a workload."""
    approval = ledger.word_on(device)
    site, labels = (approval.site, dict(approval.labels)) if approval else ("", {})
    for each in ledger.plan_members:
        if each.device == device and each.facts is not None:
            labels |= placement.facts_labels(each.facts)
    return placement.eligible(workload, site=SiteName(site), labels=labels) is None
