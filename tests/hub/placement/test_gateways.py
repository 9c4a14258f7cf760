"""Ways between sites, as the hub plans them."""

from msgspec.structs import replace

from edge.documents import schemas
from edge.model import Serve
from hub.placement import gateways
from hub.placement.gateways import GatewayInput, RelayAddress
from tests.support import builders, steps
from tests.support.builders import Device, enrolled, ledger_of
from tests.support.fleets import heard, standings

DEVICES = A1, A2, B1 = tuple(Device(name) for name in ("a1", "a2", "b1"))
READS = schemas.encode_capabilities(schemas.newest_schema())
FLEET = {
    each.name: replace(
        standings(ledger_of(enrolled(*DEVICES)), *DEVICES)[each.name],
        latest=heard(each, schemas=READS),
    )
    for each in DEVICES
}
MEMBERS = {"a": [FLEET["a1"], FLEET["a2"]], "b": [FLEET["b1"]]}
RELAY = RelayAddress()
NUMBERS = {each.device: number for number, each in enumerate(FLEET.values(), 1)}
DB = builders.workload("db", serves=(Serve(port=80),), accepts=("reports/daily",), reach="fleet")
DAILY = builders.workload("daily", calls=("shop/db",))
RUNNING = {"a": frozenset({("shop", "db")}), "b": frozenset({("reports", "daily")})}


def made(db=DB, **changes):
    """The doors of both sites."""
    fields = {
        "members": MEMBERS,
        "running": RUNNING,
        "numbers": NUMBERS,
        "last": {},
        "relay": RELAY,
    }
    deployments = {
        "shop": builders.deployment("shop", workloads=(db,)),
        "reports": builders.deployment("reports", workloads=(DAILY,)),
    }
    return gateways.plan_gateways(GatewayInput(**fields | changes), deployments)


def test_both_sites_know_their_end_of_the_way():
    """Who has it, who is there, where they meet, and what may be called."""
    found = made()
    (here,), (there,) = found["a"], found["b"]
    assert (here.site, here.by, here.device) == ("b", A1.id, B1.id)
    assert (there.site, there.by, there.device) == ("a", B1.id, A1.id)
    assert here.port == there.port == RELAY.port
    assert (here.services, here.welcome) == ((), ("shop/db",))
    assert (there.services, there.welcome) == (("shop/db",), ())
    assert (here.number, there.number) == (NUMBERS[B1.id], NUMBERS[A1.id])


def test_without_a_call_there_is_no_way():
    """What is not opened, or called by nobody there, needs none."""
    assert made(db=replace(DB, reach="site")) == {}
    assert made(db=replace(DB, accepts=())) == {}
    assert made(running={**RUNNING, "b": frozenset()}) == {}


def test_a_way_stays_with_who_has_it():
    """And keeps its port, while its device is heard."""
    plan = builders.plan(A1, A2)
    door = replace(made()["a"][0], by=A2.id, port=RELAY.port + 7)
    last = {"a": replace(plan, doors=(door,))}
    found = made(last=last)["a"][0]
    assert (found.by, found.port) == (A2.id, RELAY.port + 7)
    gone = [FLEET["a1"], replace(FLEET["a2"], is_reporting=False)]
    found = made(last=last, members={**MEMBERS, "a": gone})["a"][0]
    assert found.by == A1.id


def test_an_operator_says_where_sites_meet():
    """A port that is not among theirs is given up; or there is no way at all."""
    last = {"a": replace(builders.plan(A1, A2), doors=(made()["a"][0],))}
    elsewhere = RelayAddress(host="relay.example.org", port=30000)
    found = made(last=last, relay=elsewhere)["a"][0]
    assert (found.relay, found.port) == ("relay.example.org", 30000)
    assert made(last=last, relay=None) == {}


def test_who_is_passed_on_itself_leads_nowhere():
    """It does not reach the relay."""
    standing = FLEET["a1"]
    told = replace(standing.latest.report, passed_on=True)
    away = replace(standing, latest=replace(standing.latest, report=told))
    found = made(members={**MEMBERS, "a": [away, FLEET["a2"]]})
    assert found["a"][0].by == A2.id


def test_a_service_needs_no_way_to_itself():
    """Its copies are at both sites."""
    db = replace(DB, accepts=())
    both = frozenset({("shop", "db")})
    assert made(db=db, running={"a": both, "b": both}) == {}


def test_without_a_port_the_others_keep_theirs(monkeypatch):
    """Of three sites two get the only one, and so they do the next time."""
    monkeypatch.setattr(gateways, "PORTS_MAX", 1)
    members = {**MEMBERS, "0": [FLEET["a2"]]}
    running = {**RUNNING, "0": RUNNING["b"]}
    found = made(members=members, running=running)
    assert found.keys() == {"0", "a"}
    last = {"a": replace(builders.plan(A1, A2), doors=(made()["a"][0],))}
    assert made(members=members, running=running, last=last).keys() == {"a", "b"}


def test_twice_as_many_sites_that_call_one_are_twice_the_work():
    """Each decision asks this, and 500 sites are 125,000 pairs."""

    def work(count):
        shops = [f"b{each}" for each in range(count)]
        members = MEMBERS | dict.fromkeys(shops, MEMBERS["b"])
        running = RUNNING | dict.fromkeys(shops, RUNNING["b"])
        return steps.taken(lambda: made(members=members, running=running))

    assert work(100) < 2.1 * work(50)
