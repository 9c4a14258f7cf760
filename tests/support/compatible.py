"""Builds revisions that contain a copy for Tutti 0.2.0."""

from edge.ctl.deploy import compatible_copy
from edge.documents import Deployment
from tests.support import builders


def revision_with_copy(version: int = 1, **changes: object) -> Deployment:
    """Return a revision of web whose workload has no internet access, unlike its copy's."""
    workloads = (builders.workload(internal=True),)
    revision = builders.deployment("web", version, workloads=workloads, **changes)
    return compatible_copy.add_copy(revision, builders.signed)[0]
