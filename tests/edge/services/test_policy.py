"""Network policy and service names."""

import pytest
from hypothesis import given

from edge.model import Scale, Serve
from edge.services import policy
from tests.support import builders as a
from tests.support.services import FLEETS, POSTED, POSTED_BEFORE, SQL, fleet


def names(deployments, deployment, workload):
    """Return service name → ``deployment/workload``, as one workload resolves them."""
    result = policy.reachable_services(deployments, deployment, workload)
    return {each.name: each.service.name for each in result}


def test_own_services_have_a_short_and_a_full_name():
    shop = fleet(shop={"db": {"serves": SQL}, "web": {}})
    both = {"db": "shop/db", "db.shop.internal": "shop/db"}
    assert names(shop, "shop", "web") == both
    assert names(shop, "shop", "db") == both


def test_a_call_between_deployments_needs_calls_and_accepts():
    calls, accepts = {"calls": ("shop/db",)}, {"accepts": ("reports/daily",)}
    for declared, agreed, is_open in (
        (calls, accepts, True),
        (calls, {}, False),
        ({}, accepts, False),
    ):
        both = fleet(shop={"db": {"serves": SQL} | agreed}, reports={"daily": declared})
        assert ("db" in names(both, "reports", "daily")) == is_open


def test_the_own_deployment_wins_the_short_name():
    """Otherwise another deployment could redirect a program to its own database."""
    taken = {"serves": SQL, "accepts": ("reports/daily",)}
    both = fleet(
        shop={"db": taken}, reports={"daily": {"calls": ("shop/db",)}, "db": {"serves": SQL}}
    )
    assert names(both, "reports", "daily") == {
        "db": "reports/db",
        "db.reports.internal": "reports/db",
        "db.shop.internal": "shop/db",
    }


def test_the_first_entry_in_calls_wins_the_short_name():
    """Even while it does not accept the call, so that a name never changes its meaning."""
    caller = {"calls": ("till/db", "shop/db")}
    open_db = {"serves": SQL, "accepts": ("reports/daily",)}
    fleets = fleet(shop={"db": open_db}, till={"db": {"serves": SQL}}, reports={"daily": caller})
    assert names(fleets, "reports", "daily") == {"db.shop.internal": "shop/db"}
    fleets |= fleet(till={"db": open_db})
    assert names(fleets, "reports", "daily")["db"] == "till/db"


def test_host_network_serves_nothing_and_no_network_calls_nothing():
    shop = fleet(
        shop={
            "db": {"serves": SQL},
            "host": {"serves": SQL, "network": "host"},
            "alone": {"network": "none"},
        }
    )
    assert set(names(shop, "shop", "host").values()) == {"shop/db"}
    assert not names(shop, "shop", "alone")


def test_an_unknown_workload_has_no_services_or_callers():
    """A device may hold a replica whose deployment is gone."""
    shop = fleet(shop={"db": {"serves": SQL}})
    assert policy.reachable_services(shop, "till", "web") == ()
    assert policy.reachable_services(shop, "shop", "web") == ()
    assert policy.allowed_callers(shop, "till", "web") == ()


def test_reports_two_services_with_the_same_address():
    same = fleet(a={"w804": {"serves": SQL}, "w9016": {"serves": SQL}})
    (declared,) = policy.address_conflicts(same)
    assert declared == "a/w804 and a/w9016 have the same address, 241.40.151.193"
    assert not policy.address_conflicts(fleet(a={"w804": {"serves": SQL}, "w9016": {}}))


@given(FLEETS)
def test_reachable_services_and_allowed_callers_agree(written):
    """The caller's device uses one function, and the service's device the other."""
    deployments = fleet(**written)
    everybody = [(name, each) for name, inside in written.items() for each in inside]
    for caller in everybody:
        result = {
            (each.service.deployment, each.service.workload)
            for each in policy.reachable_services(deployments, *caller)
        }
        assert result == {
            each for each in everybody if caller in policy.allowed_callers(deployments, *each)
        }


def test_aliases_apply_only_within_the_deployment():
    db = {"serves": SQL, "aliases": ("sql", "web"), "accepts": ("reports/daily",)}
    both = fleet(
        shop={"db": db, "web": {"serves": SQL}}, reports={"daily": {"calls": ("shop/db",)}}
    )
    result = names(both, "shop", "web")
    assert (result["sql"], result["web"]) == ("shop/db", "shop/web")
    assert "sql" not in names(both, "reports", "daily")


def test_an_http_function_is_a_service_for_others():
    hook = {"run": POSTED, "network": "none", "accepts": ("till/till",)}
    deployments = fleet(
        shop={"hook": hook, "old": {"run": POSTED_BEFORE}},
        till={"till": {"calls": ("shop/hook",)}, "other": {}},
    )
    (service,) = policy.list_services(deployments)
    assert (service.name, [e.port for e in service.serves]) == ("shop/hook", [8095])
    assert policy.allowed_callers(deployments, "shop", "hook") == (
        ("shop", "old"),
        ("till", "till"),
    )
    assert not policy.reachable_services(fleet(shop={"hook": {"run": POSTED}}), "shop", "hook")


@pytest.mark.parametrize(
    ("mode", "scale", "is_spread"),
    [
        ("auto", None, False),
        ("auto", Scale(max=4, cpu=70), True),
        ("local", Scale(max=4, cpu=70), False),
        ("spread", None, True),
    ],
)
def test_only_autoscaled_services_are_spread_by_default(mode, scale, is_spread):
    api = a.workload("api", serves=(Serve(port=80),), load_balancing=mode, scale=scale)
    (service,) = policy.list_services({"shop": a.deployment("shop", workloads=(api,))})
    assert service.is_spread == is_spread
