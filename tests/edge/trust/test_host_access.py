"""What of a device a workload may ask for, and by whose word."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, trust
from edge.documents import Scope
from edge.model import Security, Volume
from edge.trust import Accepted, Ledger, Refused, host_access
from tests.support import builders as a
from tests.support.trials import judged, reason, took

BOB, HOST = a.signing_key("bob"), a.signing_key("host")
HOME = Scope(name="bobs", sites=("home",))
OPERATORS = (
    a.operator(),
    a.operator("bob", scope=HOME),
    a.operator("host", scope=Scope(name="bobs", sites=("home",), host=True)),
)
ASKS: dict[str, dict[str, Any]] = {
    "volumes": {"volumes": (Volume(source="/srv", target="/look", read_only=True),)},
    "devices": {"devices": ("/dev/sda",)},
    "disk": {"disk": a.workload().image},
    "network": {"network": "host"},
    "security.capabilities": {"security": Security(capabilities=("NET_ADMIN",))},
    "security.privileges": {"security": Security(privileges=True)},
    "security.seccomp": {"security": Security(seccomp=False)},
}
HARMLESS = {
    "volumes": (Volume(source="data", target="/data"),),
    "user": "root",
    "security": Security(read_only=True),
}
PRIVATE = [
    "/run/tutti-node/secrets",
    "/run//tutti-node",
    "//run/tutti-node",
    "/srv/../run/podman/podman.sock",
    "/var/run/podman",
    "/var/run/../run/podman",
    "/var/lib/tutti-node",
    "/var/lib/tutti-hub/hub.db",
    "/var/lib/containers/storage",
    "/run/containers",
    "/etc/tutti",
    "/proc/1/root/srv",
    "/proc/self/cwd",
    "run/../../run/podman",
]


def fleet(*envelopes: bytes, **changes) -> Ledger:
    """Return a ledger with a fleet-wide operator and two of one scope."""
    return a.ledger_of((a.signed(a.trusted(operators=OPERATORS)), *envelopes), **changes)


def peek(version: int = 1, scope: str = "bobs", **asked):
    """Return a deployment inside bob's site that asks for something more."""
    workload = a.workload("peek", sites=("home",), **asked)
    return a.deployment("peek", version, workloads=(workload,), scope=scope)


def looking(source: str, **changes):
    """Return a deployment that mounts a folder of the device."""
    volume = Volume(source=source, target="/look", read_only=True)
    return peek(volumes=(volume,), **changes)


@pytest.mark.parametrize("field", ASKS)
def test_a_scope_stays_in_its_containers(field):
    """Every other operator's secrets on the device would be open to it."""
    verdict = judged(peek(**ASKS[field]), fleet(), BOB)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "out-of-scope"
    assert f"workload.peek.{field} " in verdict.problem
    assert "`edgectl operator add NAME … --host`" in verdict.problem


@pytest.mark.parametrize("field", ASKS)
def test_root_may_let_a_scope_reach_devices(field):
    """Or an operator without a scope signs it, under the scope's name too."""
    assert reason(peek(**ASKS[field]), fleet(), HOST) == "accepted"
    assert reason(peek(**ASKS[field]), fleet()) == "accepted"


def test_what_stays_inside_needs_no_word():
    """Named volumes, root in the container, and what hardens."""
    assert reason(peek(**HARMLESS), fleet(), BOB) == "accepted"


def test_reaching_devices_widens_no_scope():
    """It says nothing of other sites."""
    far = a.workload("peek", sites=("far",), network="host")
    there = a.deployment("peek", workloads=(far,), scope="bobs")
    assert reason(there, fleet(), HOST) == "out-of-scope"


@pytest.mark.parametrize("source", PRIVATE)
@pytest.mark.parametrize("key", [a.OPERATOR, HOST])
def test_nobody_gets_what_is_tuttis_or_podmans(source, key):
    """However it is spelled: a secret's plain text is for its own container."""
    verdict = judged(looking(source), fleet(), key)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "out-of-limits"
    assert repr(source) in verdict.problem


@pytest.mark.parametrize(
    "source", ["/", "/run", "/var/lib", "/var/lib/tutti-node-exporter", "/proc", "/dev"]
)
def test_parents_and_neighbours_of_private_folders_are_fine(source):
    """What is private in them is covered on the device."""
    assert reason(looking(source), fleet()) == "accepted"


@pytest.mark.parametrize("document", [peek(network="host"), looking("/run/podman")])
def test_what_was_believed_goes_on(document):
    """After a restart, when it is sent again, and where others hold it already."""
    ledger, data = fleet(), a.signed(document, BOB)
    assert isinstance(trust.judge(data, ledger, None), Accepted)
    assert isinstance(trust.judge(data, ledger, a.NOW, is_held=True), Accepted)
    ledger.record(trust.judge(data, ledger, None))
    assert reason(document, ledger, BOB) == "known"


def test_the_next_version_is_judged_by_todays_rules():
    """Or an old hole would stay open for whoever used it first."""
    ledger = fleet()
    ledger.record(trust.judge(a.signed(peek(network="host"), BOB), ledger, None))
    assert reason(peek(2, network="host"), ledger, BOB) == "out-of-scope"
    took(ledger, peek(2), BOB)


def test_held_elsewhere_is_no_way_around_the_scope():
    """Only what a workload asks of the device is not judged again."""
    far = a.deployment("peek", scope="bobs")
    verdict = trust.judge(a.signed(far, BOB), fleet(), a.NOW, is_held=True)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "out-of-scope"


@given(
    st.lists(st.sampled_from(sorted(ASKS)), max_size=2),
    st.sampled_from(["/srv", "/run/podman", "data"]),
    st.sampled_from(["operator", "bob", "host"]),
)
def test_edgectl_knows_before_signing_what_everybody_will_say(fields, source, who):
    """Law: `overreach` and `judge` are of one mind."""
    asked = dict(pair for field in fields for pair in ASKS[field].items())
    document = peek(**asked | {"volumes": (Volume(source=source, target="/x"),)})
    scope = next(each.scope for each in OPERATORS if each.name == who)
    foreseen = trust.overreach(document, [scope])
    verdict = judged(document, fleet(), a.signing_key(who))
    assert isinstance(verdict, Refused) == (foreseen is not None)
    if foreseen is not None:
        assert foreseen.reason == verdict.reason


def test_a_scope_without_the_word_is_written_as_before():
    """Whoever runs an older version reads it, and digests stay."""
    assert b"host" not in documents.encode(a.trusted(operators=OPERATORS[:2], hubs=()))


def test_only_a_scope_with_a_name_says_it():
    """The one without reaches devices anyway: one meaning, one spelling."""
    odd = a.trusted(2, operators=(a.operator(scope=Scope(host=True)),))
    assert reason(odd, fleet()) == "malformed"


@given(st.text("/.abrunv", max_size=20))
def test_a_usual_name_is_usual_already(path):
    """Law: naming it twice changes nothing, and nothing climbs out of /."""
    name = host_access.normalise_path(path)
    assert host_access.normalise_path(name) == name
    assert name.startswith("/")
    assert ".." not in name.split("/")
