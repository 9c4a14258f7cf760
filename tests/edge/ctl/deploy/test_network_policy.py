"""Who may call whom after a deploy, in words and for programs."""

import msgspec
import pytest

from edge.ctl.deploy import network_policy, plan_text
from edge.ctl.deploy import plan as plans
from edge.errors import EdgeError
from edge.model import Port, Serve
from edge.placement import Placement
from tests.support.services import POSTED, POSTED_BEFORE, SQL, fleet

CLOSED = fleet(shop={"db": {"serves": SQL}, "web": {}}, reports={"daily": {}})
DB = {"serves": SQL, "accepts": ("reports/daily",)}
OPEN = fleet(shop={"db": DB, "web": {}}, reports={"daily": {"calls": ("shop/db",)}})
NOT_CALLED = """note: reports/daily may not call shop/db: \
add calls = ["shop/db"] to [workload.daily] of reports"""
NOT_ACCEPTED = """note: reports/daily may not call shop/db: \
add accepts = ["reports/daily"] to [workload.db] of shop"""


def planned(before, after, name):
    """Return the plan of deploying what ``after`` says of ``name``."""
    made = plans.make_plan(before.get(name), after[name], Placement(places={}), {})
    return network_policy.add_call_changes(made, before, after[name])


def said(before, after, name):
    """Return its lines about calls and what stands in their way."""
    return [
        line.strip()
        for line in plan_text.format_plan(planned(before, after, name)).splitlines()
        if line.startswith(("  calls:", "  opens:", "  closes:", "  note:"))
    ]


def test_a_deployment_without_services_says_nothing_new():
    """And what programs read of it is an empty list."""
    plain = fleet(web={"web": {}})
    assert said({}, plain, "web") == []
    assert plan_text.plan_to_json(planned({}, plain, "web"))["calls"] == []


def test_what_a_first_version_opens_is_said():
    """Inside a deployment it is one rule, however many workloads there are."""
    shop = fleet(shop={"db": {"serves": SQL}, "web": {}, "till": {}})
    assert said({}, shop, "shop") == ["opens: all of shop may call db on 5432"]
    assert said(shop, shop, "shop") == ["calls: all of shop may call db on 5432"]


def test_a_service_that_only_it_could_call_is_no_news():
    """Nobody asks whether a program may talk to itself."""
    assert said({}, fleet(shop={"db": {"serves": SQL}}), "shop") == []


def test_another_port_is_opened_and_closed_for_itself():
    """What stays open is told apart."""
    ports = (Serve(port=53, protocol="udp"), *SQL)
    more = fleet(shop={"db": {"serves": ports}, "web": {}})
    assert said(CLOSED, more, "shop") == [
        "calls: all of shop may call db on 5432",
        "opens: all of shop may call db on 53/udp",
    ]
    assert said(more, CLOSED, "shop")[-1] == ("closes: all of shop may no longer call db on 53/udp")


def test_the_second_side_opens_the_way():
    """Whichever is deployed last; the first one says what is missing."""
    half = CLOSED | {"shop": OPEN["shop"]}
    assert said(CLOSED, half, "shop") == ["calls: all of shop may call db on 5432", NOT_CALLED]
    assert said(half, OPEN, "reports") == ["opens: daily may call shop/db on 5432"]
    half = CLOSED | {"reports": OPEN["reports"]}
    assert said(half, OPEN, "shop")[-1] == ("opens: reports/daily may call db on 5432")


def test_whom_a_version_shuts_out_is_said():
    """Also where the other side still calls."""
    after = OPEN | {"shop": CLOSED["shop"]}
    assert said(OPEN, after, "shop")[1:] == [
        "closes: reports/daily may no longer call db on 5432",
        NOT_ACCEPTED,
    ]


def test_what_others_lack_is_their_business():
    """A plan is about one deployment."""
    others = fleet(till={"till": {"calls": ("shop/db",)}})
    assert said(CLOSED | others, CLOSED | others, "reports") == []


def test_a_short_name_that_means_another_workload_is_explained():
    """The program would talk to the wrong database."""
    own = fleet(reports={"daily": {"calls": ("shop/db",)}, "db": {"serves": SQL}})
    assert said(OPEN, OPEN | own, "reports")[-1] == (
        "note: daily must call shop/db as db.shop.internal: db resolves to reports/db"
    )


def test_a_program_reads_pairs():
    """With the words that changes of replicas have."""
    pairs = plan_text.plan_to_json(planned(OPEN, OPEN, "reports"))["calls"]
    assert pairs == [
        {"caller": "reports/daily", "service": "shop/db", "ports": ("5432",), "kind": "unchanged"}
    ]


def test_two_services_with_one_address_are_refused():
    """Before anything is signed; a clash that is there keeps nobody from deploying."""
    first = fleet(a={"w804": {"serves": SQL}})
    both = fleet(a={"w804": {"serves": SQL}, "w9016": {"serves": SQL}})
    with pytest.raises(EdgeError, match=r"a/w804 and a/w9016 have the same address"):
        network_policy.check_address_conflicts(first, both["a"])
    network_policy.check_address_conflicts(both, msgspec.structs.replace(both["a"], version=2))
    network_policy.check_address_conflicts(both, first["a"])


def test_who_calls_a_deployment_is_told_before_it_ends():
    """Those that end with it lose nothing."""
    assert network_policy.calls_lost_by_delete(OPEN, "shop") == (
        "closes: reports/daily may no longer call shop/db on 5432",
    )
    assert network_policy.calls_lost_by_delete(OPEN, "reports") == ()
    assert network_policy.calls_lost_by_delete(CLOSED, "shop") == ()


def test_it_is_said_whether_the_lan_starts_a_function():
    """Above all where it did so far."""
    old = fleet(shop={"hook": {"run": POSTED_BEFORE}})
    closed = fleet(shop={"hook": {"run": POSTED}, "web": {}})
    ports = (Port(host=8096, container=8095),)
    opened = fleet(shop={"hook": {"run": POSTED, "ports": ports}})
    advice = 'to the LAN: to open it, add ports = ["8095:8095"] to [workload.hook]'
    assert said({}, closed, "shop") == [
        "opens: all of shop may call hook on 8095",
        f"note: hook is closed {advice}",
    ]
    assert said(old, closed, "shop")[-1] == f"note: hook is no longer open {advice}"
    assert "anyone who reaches port 8096 of its device" in said(old, opened, "shop")[-1]
    assert "anyone who reaches port 8095 of its device" in said(closed, old, "shop")[-1]
