"""Removes the console buttons that a viewer cannot use, from a rendering that all viewers share.

This is no access control: the signature of each action is verified like that of a command.
"""

import re
from collections.abc import Callable
from urllib.parse import unquote

from edge.names import deployment_of, workload_of
from edge.remote import support
from edge.trust import Ledger, authority, host_access
from hub.api import permissions

CONSOLE_LINK = re.compile(
    r'<a class="button do" href="/do\?action=([a-z-]+)&amp;target=([^"]*)"[^>]*>[^<]*</a>'
)
"""Matches the `console_link` macro."""

type ActionCheck = Callable[[str, str, str], bool]
"""Returns whether to offer an action, from the operator's key, the action and its target."""


def remove_unusable(html: str, key: str, check: ActionCheck | None) -> str:
    """Keep only the links that ``check`` allows; it is None for a viewer without a console."""

    def replace(link: re.Match[str]) -> str:
        return link[0] if check and check(key, link[1], unquote(link[2])) else ""

    return CONSOLE_LINK.sub(replace, html)


def is_in_scope(key: str, action: str, target: str, ledger: Ledger) -> bool:
    """Return whether an operator's scope includes an action; False for a read-only operator."""
    if key not in ledger.operators:
        entry = ledger.restricted_keys.get(key)
        return entry is not None and entry.is_support and _is_for_support(action, target, ledger)
    scope = ledger.operators[key].scope
    if authority.is_fleet_wide_scope(scope):
        return True
    lacks_host_access = action == "reboot" and not host_access.has_host_access(scope)
    if action in {"device-logs", "unlock"} or lacks_host_access:
        return False
    if action not in {"approve", "reboot"}:
        return permissions.owns_deployment(key, deployment_of(target), ledger)
    device = ledger.word_on(ledger.names.get(target, ""))
    return device is not None and authority.scope_covers_device(scope, device.site, device.labels)


def _is_for_support(action: str, target: str, ledger: Ledger) -> bool:
    if action not in {"restart", "run"}:
        return action in {"logs", "device-logs", "reboot"}
    deployment = ledger.deployments.get(deployment_of(target))
    workload = deployment.workloads_by_name.get(workload_of(target)) if deployment else None
    return not support.workload_problem(action, workload)
