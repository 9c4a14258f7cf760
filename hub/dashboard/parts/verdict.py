"""Decides whether a page may call its subject healthy, by the rule of `edgectl status`."""

from edge import health
from edge.api.alerts import CRITICAL_KINDS, AlertRow
from edge.health import Problem
from edge.names import deployment_of
from hub.dashboard.model.snapshot import DashboardSnapshot

ATTENTION_TAB = "needs attention"


def needs_attention(
    snapshot: DashboardSnapshot, *, site: str = "", node: str = "", deployment: str = ""
) -> bool:
    """Return whether the fleet, or only the given part of it, has a problem or an alert."""
    alerts = [each for each in snapshot.extras.alerts if not health.is_harmless(each)]
    problems = snapshot.problems
    if site:
        has_problem = any(site in snapshot.problem_sites(each) for each in problems)
        return has_problem or any(site in each.sites for each in alerts)
    if node:
        has_problem = any(node == each.subject.node for each in problems)
        return has_problem or any(node in each.subjects for each in alerts)
    if deployment:
        has_problem = any(deployment == each.subject.deployment for each in problems)
        return has_problem or any(is_about_deployment(each, deployment) for each in alerts)
    return bool(problems or alerts)


def is_about_deployment(alert: AlertRow, name: str) -> bool:
    return any("/" in each and deployment_of(each) == name for each in alert.subjects)


def is_critical(problem: Problem) -> bool:
    """Return whether a problem raises a critical alert if it lasts."""
    return problem.severity == "error" and problem.kind.alert in CRITICAL_KINDS


def critical_sites(snapshot: DashboardSnapshot) -> set[str]:
    """Return the sites with a critical alert or problem. An outage may be only a restart."""
    alerts = (e for e in snapshot.extras.alerts if e.is_critical and not e.is_resolving)
    problems = (e for e in snapshot.problems if is_critical(e) and e.kind.alert != "workload-down")
    sites = {site for each in alerts for site in each.sites}
    return sites.union(*(each.sites for each in problems))


def qualify_headline(title: str) -> str:
    """Append "but needs attention" to a headline such as "lab is up."."""
    return f"{title.removesuffix('.')}, but needs attention."
