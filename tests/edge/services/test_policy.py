"""Who may call whom, and under which names."""

from hypothesis import given

from edge.services import policy
from tests.support.services import FLEETS, POSTED, POSTED_BEFORE, SQL, fleet


def names(deployments, deployment, workload):
    """Return the names that a workload knows, and what each is."""
    found = policy.reachable_services(deployments, deployment, workload)
    return {each.name: each.service.name for each in found}


def test_a_deployment_calls_what_it_serves_by_name():
    """Under a short name, and under one that is the same everywhere."""
    shop = fleet(shop={"db": {"serves": SQL}, "web": {}})
    both = {"db": "shop/db", "db.shop.internal": "shop/db"}
    assert names(shop, "shop", "web") == both
    assert names(shop, "shop", "db") == both


def test_other_deployments_need_the_word_of_both_sides():
    """Each of them is signed by somebody; who says nothing has not agreed."""
    calls, accepts = {"calls": ("shop/db",)}, {"accepts": ("reports/daily",)}
    for said, agreed, is_open in ((calls, accepts, True), (calls, {}, False), ({}, accepts, False)):
        both = fleet(shop={"db": {"serves": SQL} | agreed}, reports={"daily": said})
        assert ("db" in names(both, "reports", "daily")) == is_open


def test_its_own_deployment_has_the_short_name():
    """Otherwise somebody else's word could draw a program to another database."""
    taken = {"serves": SQL, "accepts": ("reports/daily",)}
    both = fleet(
        shop={"db": taken}, reports={"daily": {"calls": ("shop/db",)}, "db": {"serves": SQL}}
    )
    assert names(both, "reports", "daily") == {
        "db": "reports/db",
        "db.reports.internal": "reports/db",
        "db.shop.internal": "shop/db",
    }


def test_of_two_others_the_first_in_calls_has_the_short_name():
    """Even while it does not agree: a name never comes to mean something else."""
    caller = {"calls": ("till/db", "shop/db")}
    open_db = {"serves": SQL, "accepts": ("reports/daily",)}
    fleets = fleet(shop={"db": open_db}, till={"db": {"serves": SQL}}, reports={"daily": caller})
    assert names(fleets, "reports", "daily") == {"db.shop.internal": "shop/db"}
    fleets |= fleet(till={"db": open_db})
    assert names(fleets, "reports", "daily")["db"] == "till/db"


def test_the_network_of_a_workload_limits_it():
    """On the device's there is no address to answer at; without one, no way at all."""
    shop = fleet(
        shop={
            "db": {"serves": SQL},
            "host": {"serves": SQL, "network": "host"},
            "alone": {"network": "none"},
        }
    )
    assert set(names(shop, "shop", "host").values()) == {"shop/db"}
    assert not names(shop, "shop", "alone")


def test_who_is_not_there_calls_nobody():
    """A device may hold a replica whose deployment is gone."""
    shop = fleet(shop={"db": {"serves": SQL}})
    assert policy.reachable_services(shop, "till", "web") == ()
    assert policy.reachable_services(shop, "shop", "web") == ()
    assert policy.allowed_callers(shop, "till", "web") == ()


def test_two_services_with_one_address_are_named():
    """Calls to one would reach the other."""
    same = fleet(a={"w804": {"serves": SQL}, "w9016": {"serves": SQL}})
    (said,) = policy.address_conflicts(same)
    assert said == "a/w804 and a/w9016 have the same address, 241.40.151.193"
    assert not policy.address_conflicts(fleet(a={"w804": {"serves": SQL}, "w9016": {}}))


@given(FLEETS)
def test_both_sides_see_the_same(written):
    """The caller's device and the server's each ask one of the two functions."""
    deployments = fleet(**written)
    everybody = [(name, each) for name, inside in written.items() for each in inside]
    for caller in everybody:
        found = {
            (each.service.deployment, each.service.workload)
            for each in policy.reachable_services(deployments, *caller)
        }
        assert found == {
            each for each in everybody if caller in policy.allowed_callers(deployments, *each)
        }


def test_a_workload_has_further_names_in_its_own_deployment():
    """None of them takes another workload's; others know it by its own alone."""
    db = {"serves": SQL, "aliases": ("sql", "web"), "accepts": ("reports/daily",)}
    both = fleet(
        shop={"db": db, "web": {"serves": SQL}}, reports={"daily": {"calls": ("shop/db",)}}
    )
    found = names(both, "shop", "web")
    assert (found["sql"], found["web"]) == ("shop/db", "shop/web")
    assert "sql" not in names(both, "reports", "daily")


def test_a_function_is_called_as_what_serves():
    """But not by itself, nor where it was signed with a port of its device."""
    hook = {"run": POSTED, "network": "none", "accepts": ("till/till",)}
    made = fleet(
        shop={"hook": hook, "old": {"run": POSTED_BEFORE}},
        till={"till": {"calls": ("shop/hook",)}, "other": {}},
    )
    (service,) = policy.list_services(made)
    assert (service.name, [e.port for e in service.serves]) == ("shop/hook", [8095])
    assert policy.allowed_callers(made, "shop", "hook") == (("shop", "old"), ("till", "till"))
    assert not policy.reachable_services(fleet(shop={"hook": {"run": POSTED}}), "shop", "hook")
