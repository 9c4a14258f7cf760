"""What is told of a device that is drained, and when it is empty."""

import pytest

from edge.api.nodes import ReplicaRow
from edge.ctl.rollout import drain_status
from edge.model import Volume
from tests.support import builders as a

N1 = frozenset({"n1"})


def row(slot="web/web.1", node="n1", **changes):
    """Return a replica as the hub shows it."""
    deployment, _, replica = slot.partition("/")
    given = {"revision": 1, "site": "home", "state": "running", "healthy": True}
    return ReplicaRow(
        deployment=deployment,
        workload=replica.partition("@")[0].partition(".")[0],
        replica=replica,
        node=node,
        slot=slot,
        **{**given, "wanted": 1, **changes},
    )


def told(found, failover="none"):
    """Return what is told when ``web`` has this mode."""
    workload = a.workload("web", failover=failover)
    deployments = {"web": a.deployment("web", workloads=(workload,))}
    return drain_status.describe_drain([found], N1, deployments)


@pytest.mark.parametrize(
    ("failover", "way"),
    [
        ("available", "stays until its replacement is healthy"),
        ("strict", "stops here before it starts elsewhere"),
        ("none", "stops here and is rescheduled by the hub"),
    ],
)
def test_each_mode_leaves_in_its_way(failover, way):
    """No gap where two may run, no second copy where they may not."""
    assert told(row(), failover) == (f"web/web.1 on n1 {way}",)


def test_one_on_each_device_ends():
    """It has no other place to go."""
    assert "stops here" in told(row("web/web@n1"))[0]


def test_what_is_elsewhere_is_no_matter():
    """It neither leaves nor is waited for."""
    other = row(node="n2")
    assert told(other) == ()
    assert drain_status.remaining_replicas([other], N1) == ()


def test_a_device_is_empty_when_nothing_is_wanted_or_runs_there():
    """A replica that is stopping still is there."""
    stopping = row(wanted=0, state="stopping", healthy=False)
    assert drain_status.remaining_replicas([stopping], N1) == (stopping,)


def test_a_silent_device_is_waited_for_no_longer_than_it_is_given_work():
    """It ends what it runs when it hears of it."""
    assert drain_status.remaining_replicas([row(wanted=0, state="unknown")], N1) == ()
    assert drain_status.remaining_replicas([row(state="unknown")], N1) != ()


def test_progress_shows_the_copies_to_come():
    """Whoever waits wants to know what for."""
    rows = [row(), row(node="n2", state="pulling"), row("web/web.2", node="n2")]
    assert drain_status.rows_for_slots(rows, ["web/web.1"]) == tuple(rows[:2])


def test_a_deletion_is_over_when_nobody_runs_it():
    """What an offline device still runs ends when it hears of it."""
    assert drain_status.is_fully_deleted([])
    assert drain_status.is_fully_deleted([row(state="unknown")])
    assert not drain_status.is_fully_deleted([row(state="stopping")])


def test_what_is_left_says_where_it_is_and_what_it_does():
    """With its reason, and the version it has not left yet."""
    pulling = row(state="pulling", healthy=False, reason="12 MB")
    nowhere = row(node="", state="waiting", healthy=False)
    assert drain_status.format_replicas([row(wanted=2), pulling, nowhere]) == (
        "web.1 on n1: healthy at revision 1",
        "web.1 on n1: pulling (12 MB)",
        "web.1: waiting",
    )
    stays = row(reason="nobody can take it over: n2: is cordoned")
    assert drain_status.format_replicas([stays])[0].endswith(
        "(nobody can take it over: n2: is cordoned)"
    )


def test_an_end_says_what_goes_and_what_stays():
    """Asked at a terminal, before anything is signed."""
    workload = a.workload(
        "web",
        secrets={"token": "/run/token"},
        volumes=(Volume(source="data", target="/d"), Volume(source="/s", target="/s")),
    )
    web = a.deployment("web", 3, workloads=(workload,))
    assert drain_status.describe_deletion(web, [row(), row("web/web.2", "n2"), row(node="")]) == (
        "deleting web (revision 3) stops 2 replicas on n1, n2",
        "its secrets are removed from devices: token",
        "its volumes stay on the devices: data",
    )
    bare = a.deployment("web", 3)
    assert drain_status.describe_deletion(bare, []) == (
        "deleting web (revision 3) stops no replicas",
    )
