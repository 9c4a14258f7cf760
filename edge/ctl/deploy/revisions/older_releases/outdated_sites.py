"""Finds the devices that are too old for a revision, at the sites where it would run."""

from collections.abc import Collection

from edge import placement
from edge.documents import Deployment, schemas
from edge.placement import NodeView
from edge.util.text_utils import join_truncated


def needs_upgraded_sites(deployment: Deployment | None) -> bool:
    return deployment is not None and schemas.required_schema(deployment)[0] >= schemas.SITE_SCHEMA


def outdated_site_problem(
    deployment: Deployment, nodes: Collection[NodeView], hosts: Collection[str]
) -> str:
    """Return which devices must be upgraded before a revision can be deployed, or "".

    ``hosts`` are the devices that get a replica. Their neighbours count too, because they
    vote, forward connections and take over.
    """
    required, feature = schemas.required_schema(deployment)
    old = [node for node in nodes if node.ready and 0 < node.schema < required]
    if not old or required < schemas.SITE_SCHEMA:
        return ""
    sites = {node.site for node in nodes if node.name in hosts or _is_selected(deployment, node)}
    names = join_truncated(sorted(node.name for node in old if node.site in sites))
    problem = f"edge-node on {names} is too old for `{feature}`"
    return names and f"{problem}; upgrade it first, or leave its site out of `sites`"


def _is_selected(deployment: Deployment, node: NodeView) -> bool:
    selecting = (each for each in deployment.workloads if each.every)
    return any(not placement.eligible(e, site=node.site, labels=node.labels) for e in selecting)
