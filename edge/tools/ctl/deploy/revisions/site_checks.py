"""Checks a revision against the fleet's sites, and warns of unknown names."""

from collections.abc import Collection, Iterator

from edge.documents import Deployment
from edge.names import matches_site
from edge.placement import NodeView
from edge.util.text_utils import join_truncated


def unknown_site_warnings(
    deployment: Deployment, nodes: Collection[NodeView], other_sites: Collection[str] = ()
) -> Iterator[str]:
    """Warn of the entries of ``sites`` that match neither a device's site nor ``other_sites``."""
    sites = {node.site for node in nodes}.union(other_sites)
    patterns = {pattern for each in deployment.workloads for pattern in each.sites} - sites
    unknown = [each for each in patterns if not any(matches_site([each], site) for site in sites)]
    if unknown:
        yield f"`sites`: no site matches {join_truncated(sorted(unknown))}; check the spelling"
