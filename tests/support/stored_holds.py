"""Builds the revisions with which `edgectl` 0.6.0 holds a site."""

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import HeldProgram, Workload
from edge.model.workloads import PROGRAM_FIELDS


def with_stored_hold(revision: Deployment, source: Deployment, site: str) -> Deployment:
    """Return ``revision`` with a site held on the images and configuration of ``source``."""

    def hold(workload: Workload) -> Workload:
        old = source.workloads_by_name[workload.name]
        fields = {name: getattr(old, name) for name in PROGRAM_FIELDS}
        program = HeldProgram(sites={site: source.version}, **fields)
        return replace(workload, held=(*workload.held, program))

    return replace(revision, workloads=tuple(hold(e) if e.every else e for e in revision.workloads))
