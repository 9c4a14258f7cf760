"""What people see of services."""

from edge.api.nodes import ReplicaRow
from edge.ctl.net import services
from edge.model import Port
from tests.support.services import POSTED, POSTED_BEFORE, SQL, fleet

BOTH = fleet(
    shop={"db": {"serves": SQL, "accepts": ("reports/daily",)}, "web": {}},
    reports={"daily": {"calls": ("shop/db",)}, "weekly": {"calls": ("shop/db",)}},
)


def replica(number=1, **changes):
    """Return a healthy replica of ``shop/db``."""
    parts = {"node": f"n{number}", "site": "home", "state": "running", "healthy": True}
    name = f"db.{number}"
    return ReplicaRow(
        deployment="shop",
        workload="db",
        replica=name,
        slot=f"shop/{name}",
        revision=1,
        **{**parts, **changes},
    )


def test_a_service_is_told_with_its_callers_and_devices():
    """Who only says so on one side is none."""
    replicas = [replica(1), replica(2, healthy=False)]
    (found,) = services.service_rows(BOTH, replicas)
    assert (found.service, found.address) == ("shop/db", "241.126.82.38")
    assert (found.ports, found.callers) == (("5432",), ("shop/*", "reports/daily"))
    assert (found.healthy, found.replicas, found.nodes) == (1, 2, ("n1",))


def test_a_replica_that_changes_hands_counts_once():
    """Two devices may tell of it for a while."""
    (found,) = services.service_rows(BOTH, [replica(1), replica(1, node="n2", term=2)])
    assert (found.healthy, found.replicas, found.nodes) == (1, 1, ("n1", "n2"))


def test_the_wide_table_leaves_nobody_out():
    """The other one fits a terminal."""
    callers = tuple(f"d{number}/web" for number in range(9))
    accepting = {"serves": SQL, "accepts": callers}
    others = {each[:2]: {"web": {"calls": ("shop/db",)}} for each in callers}
    found = services.service_rows(fleet(shop={"db": accepting}, **others), [replica()])
    assert "all of shop, d0/web, d1/web and 7 more" in services.format_services(found)
    wide = services.format_services(found, is_wide=True)
    assert all(each in wide for each in ("NODES", "n1", *callers))


def test_a_service_is_found_by_whatever_people_have_of_it():
    """The address stands in logs of programs."""
    (found,) = services.service_rows(BOTH, ())
    words = ("", "shop", "db", "shop/db", found.address)
    assert all(services.matches_name(found, each) for each in words)
    assert not services.matches_name(found, "reports")


def test_a_name_without_a_service_is_answered_with_what_to_do():
    """It may be a slip, or a workload that serves nothing."""
    assert services.not_found_message(BOTH, "shop/bd").endswith("did you mean shop/db?")
    assert "add `serves = [ … ]`" in services.not_found_message(BOTH, "reports")


def test_a_function_is_told_with_its_ports_of_the_lan():
    """Whoever reaches them is a caller, too."""
    hook = {"run": POSTED, "ports": (Port(host=8096, container=8095),)}
    (found,) = services.service_rows(fleet(shop={"hook": hook}), ())
    assert (found.ports, found.lan) == (("8095",), ("8096",))
    assert "all of shop; the LAN on 8096" in services.format_services([found])
    (found,) = services.service_rows(fleet(shop={"hook": {"run": POSTED_BEFORE}}), ())
    assert (found.callers, found.lan) == ((), ("8095",))
