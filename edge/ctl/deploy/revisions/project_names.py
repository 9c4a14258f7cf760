"""Keeps a Compose project from replacing another one whose folder has the same name."""

from edge.documents import Deployment
from edge.util.text_utils import join_truncated


def other_project_problem(running: Deployment | None, after: Deployment) -> str:
    """Return why a project with an implied name may not replace a deployment, or "".

    The two are taken for different projects if they have no image repository in common.
    """
    deployed = {each.image.reference for each in running.workloads} if running else set()
    if not deployed or any(each.image.reference in deployed for each in after.workloads):
        return ""
    return (
        "the file has no `name`, and the deployment that is named like it runs only other images"
        f" ({join_truncated(sorted(deployed))}). For a separate project, write another `name:` at"
        f" the top of the file; to replace that deployment, write `name: {after.name}`"
    )
