import pytest

from edge.documents import schemas
from edge.placement import NodeView
from edge.tools.ctl.deploy.revisions import outdated_sites
from tests.support import builders

OUTDATED = schemas.OLDEST_SCHEMA - 1
VOTERS = {"a": ("n1", "n2"), "b": ("n4",)}


def fleet(old, schema=OUTDATED):
    sites = {"n1": "a", "n2": "a", "n3": "a", "n4": "b"}
    return [
        NodeView(name=name, site=site, schema=schema if name == old else schemas.newest_schema())
        for name, site in sites.items()
    ]


def revision(name, failover="strict", **changes):
    return builders.deployment(workloads=(builders.workload(name, failover=failover, **changes),))


@pytest.mark.parametrize(
    ("old", "failover", "is_refused"),
    [
        ("n1", "none", True),
        ("n2", "strict", True),
        ("n2", "available", False),
        ("n3", "strict", False),
        ("n4", "strict", False),
    ],
)
def test_an_outdated_device_must_read_a_revision_only_to_run_it_or_to_vote(
    old, failover, is_refused
):
    numbered = revision("web", failover, every="site", replicas=2, sites=("a",))
    problem = outdated_sites.outdated_site_problem(numbered, fleet(old, 11), ["n1"], VOTERS)
    assert bool(problem) == (old in problem) == is_refused
