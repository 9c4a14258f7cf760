"""Which workloads need host access, and who may sign them."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, trust
from edge.documents import Scope
from edge.model import Security, Volume
from edge.trust import Accepted, Ledger, Refused, host_access
from tests.support import builders as a
from tests.support.verification import reason, record_accepted, sign_and_verify

BOB, HOST = a.signing_key("bob"), a.signing_key("host")
HOME = Scope(name="bobs", sites=("home",))
OPERATORS = (
    a.operator(),
    a.operator("bob", scope=HOME),
    a.operator("host", scope=Scope(name="bobs", sites=("home",), host=True)),
)
HOST_FIELDS: dict[str, dict[str, Any]] = {
    "volumes": {"volumes": (Volume(source="/srv", target="/look", read_only=True),)},
    "devices": {"devices": ("/dev/sda",)},
    "disk": {"disk": a.workload().image},
    "network": {"network": "host"},
    "security.capabilities": {"security": Security(capabilities=("NET_ADMIN",))},
    "security.root_capabilities": {"security": Security(root_capabilities=("KILL",))},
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


def bobs_deployment(version: int = 1, scope: str = "bobs", **settings):
    """Return a deployment at Bob's site with additional workload fields."""
    workload = a.workload("peek", sites=("home",), **settings)
    return a.deployment("peek", version, workloads=(workload,), scope=scope)


def mounting(source: str, **changes):
    """Return a deployment that mounts a folder of the device."""
    volume = Volume(source=source, target="/look", read_only=True)
    return bobs_deployment(volumes=(volume,), **changes)


@pytest.mark.parametrize("field", HOST_FIELDS)
def test_a_scope_without_host_access_cannot_use_host_fields(field):
    """They would expose every other operator's secrets on the device."""
    verdict = sign_and_verify(bobs_deployment(**HOST_FIELDS[field]), fleet(), BOB)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "out-of-scope"
    assert f"workload.peek.{field} " in verdict.problem
    assert "`edgectl operator add NAME … --host`" in verdict.problem


@pytest.mark.parametrize("field", HOST_FIELDS)
def test_host_access_or_no_scope_allows_host_fields(field):
    assert reason(bobs_deployment(**HOST_FIELDS[field]), fleet(), HOST) == "accepted"
    assert reason(bobs_deployment(**HOST_FIELDS[field]), fleet()) == "accepted"


def test_confined_settings_need_no_host_access():
    assert reason(bobs_deployment(**HARMLESS), fleet(), BOB) == "accepted"


def test_host_access_does_not_extend_to_other_sites():
    far = a.workload("peek", sites=("far",), network="host")
    there = a.deployment("peek", workloads=(far,), scope="bobs")
    assert reason(there, fleet(), HOST) == "out-of-scope"


@pytest.mark.parametrize("source", PRIVATE)
@pytest.mark.parametrize("key", [a.OPERATOR, HOST])
def test_no_operator_may_mount_a_protected_folder(source, key):
    verdict = sign_and_verify(mounting(source), fleet(), key)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "out-of-limits"
    assert repr(source) in verdict.problem


@pytest.mark.parametrize(
    "source", ["/", "/run", "/var/lib", "/var/lib/tutti-node-exporter", "/proc", "/dev"]
)
def test_parents_and_siblings_of_protected_folders_are_allowed(source):
    """The device masks the protected folders inside them."""
    assert reason(mounting(source), fleet()) == "accepted"


@pytest.mark.parametrize("document", [bobs_deployment(network="host"), mounting("/run/podman")])
def test_an_accepted_deployment_stays_valid_under_newer_rules(document):
    ledger, data = fleet(), a.signed(document, BOB)
    assert isinstance(trust.judge(data, ledger, None), Accepted)
    assert isinstance(trust.judge(data, ledger, a.NOW, is_held=True), Accepted)
    ledger.record(trust.judge(data, ledger, None))
    assert reason(document, ledger, BOB) == "known"


def test_the_next_revision_must_meet_the_current_rules():
    ledger = fleet()
    ledger.record(trust.judge(a.signed(bobs_deployment(network="host"), BOB), ledger, None))
    assert reason(bobs_deployment(2, network="host"), ledger, BOB) == "out-of-scope"
    record_accepted(ledger, bobs_deployment(2), BOB)


def test_is_held_skips_only_the_host_access_check():
    far = a.deployment("peek", scope="bobs")
    verdict = trust.judge(a.signed(far, BOB), fleet(), a.NOW, is_held=True)
    assert isinstance(verdict, Refused)
    assert verdict.reason == "out-of-scope"


@given(
    st.lists(st.sampled_from(sorted(HOST_FIELDS)), max_size=2),
    st.sampled_from(["/srv", "/run/podman", "data"]),
    st.sampled_from(["operator", "bob", "host"]),
)
def test_overreach_predicts_the_verdict_of_judge(fields, source, who):
    settings = dict(pair for field in fields for pair in HOST_FIELDS[field].items())
    document = bobs_deployment(**settings | {"volumes": (Volume(source=source, target="/x"),)})
    scope = next(each.scope for each in OPERATORS if each.name == who)
    predicted = trust.overreach(document, [scope])
    verdict = sign_and_verify(document, fleet(), a.signing_key(who))
    assert isinstance(verdict, Refused) == (predicted is not None)
    if predicted is not None:
        assert predicted.reason == verdict.reason


def test_a_scope_without_host_access_encodes_as_before():
    """Older releases can read it, and digests do not change."""
    assert b"host" not in documents.encode(a.trusted(operators=OPERATORS[:2], hubs=()))


def test_rejects_the_host_flag_on_the_unnamed_scope():
    """That scope always has host access, so the flag would be a second encoding."""
    odd = a.trusted(2, operators=(a.operator(scope=Scope(host=True)),))
    assert reason(odd, fleet()) == "malformed"


@given(st.text("/.abrunv", max_size=20))
def test_normalise_path_is_idempotent_and_stays_below_the_root(path):
    name = host_access.normalise_path(path)
    assert host_access.normalise_path(name) == name
    assert name.startswith("/")
    assert ".." not in name.split("/")


def test_a_floating_address_needs_the_site_and_host_access():
    network = a.site_network(scope="bobs")
    assert reason(network, fleet(), HOST) == "accepted"
    assert reason(network, fleet(), BOB) == "out-of-scope"
    assert reason(a.site_network(scope="bobs", address=""), fleet(), BOB) == "out-of-scope"
    assert reason(a.site_network(scope="bobs", site="far"), fleet(), HOST) == "out-of-scope"
    assert reason(a.site_network(), fleet(), a.HUB) == "not-authorised"
    assert reason(a.site_network(address="127.0.0.1"), fleet()) == "malformed"
