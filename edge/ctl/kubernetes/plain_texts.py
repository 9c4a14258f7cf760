"""Warns of the credentials that an imported manifest has in plain text."""

from collections import defaultdict

from edge.ctl.compose import credentials
from edge.ctl.kubernetes.drafts import DeploymentDraft, WorkloadDraft
from edge.manifest import user_texts
from edge.manifest.fields import format_path
from edge.manifest.user_texts import UserText
from edge.util.text_utils import join_truncated


def warn_of_credentials(deployment: DeploymentDraft, workload: WorkloadDraft) -> None:
    """Warn of each setting of a workload that may contain a password in plain text.

    `projections` checks the mounted files.
    """
    exposed: dict[str | int, list[UserText]] = defaultdict(list)
    for item in user_texts.find_user_texts(workload.table):
        if _looks_secret(item) or deployment.data.has_password(item.text):
            exposed[item.path[0]].append(item)
    for key, items in exposed.items():
        path = items[0].path
        origin = workload.origins.get(path) or workload.origins.get((key,)) or workload.container
        names = (str(e.path[-1]) if e.kind == "variable" else format_path(e.path) for e in items)
        problem = f"{workload.name} may have a password in {join_truncated(names)}"
        advice = f"`{key}` is not encrypted, so use `secrets`"
        deployment.report.warn(f"{origin.location}: {problem}; {advice}")


def _looks_secret(item: UserText) -> bool:
    if item.kind in {"file", "setting"}:
        return False
    name = str(item.path[-1])
    # TOKEN_URL is an address, and `${…}` has its own warning.
    is_named = item.kind == "variable" and not name.upper().endswith("_URL")
    if is_named and "${" not in item.text and credentials.is_credential(name, item.text):
        return True
    return credentials.contains_credential(item.text)
