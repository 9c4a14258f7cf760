"""Backends that a restarted daemon takes over from the previous daemon's table."""

from types import SimpleNamespace

from edge.model import Serve
from edge.services.policy import Service, ServiceRecord
from node.containers.network.veth import ContainerEndpoint
from node.network import nft_table
from node.network.inherited import InheritedBackends
from node.network.nft_table import NetworkState

SLOT, LOCAL, REMOTE = "a/db.1", "240.0.0.3 . 5", "240.0.2.9 . 5"
ENDPOINT = ContainerEndpoint(
    name="db", address="240.0.0.3", slot=SLOT, deployment="a", workload="db"
)
DB = Service(deployment="a", workload="db", address="241.0.0.1", serves=(Serve(port=5),))
ALLOWED = {("a", "db"): [ServiceRecord(name="db", address=DB.address, service=DB)]}
EMPTY = nft_table.build_table(NetworkState())


def is_kept(inherited, process="first", *, is_healthy=False, allowed=ALLOWED, state="starting"):
    running = [(SimpleNamespace(name="db", slot=SLOT, process_key=process), ENDPOINT)]
    statuses = [SimpleNamespace(slot=SLOT, healthy=is_healthy, state=state)]
    return "db" in inherited.keep_local_backends(frozenset(), running, statuses, allowed)


def test_local_backend_is_kept_until_it_is_checked_or_restarted():
    checked, restarted = (InheritedBackends({"replicas": {"k": LOCAL}}) for _ in range(2))
    assert is_kept(checked)
    is_kept(checked, is_healthy=True)
    assert not is_kept(checked)
    assert is_kept(restarted)
    assert not is_kept(restarted, "second")


def test_local_backend_that_runs_on_unhealthy_is_not_kept():
    inherited = InheritedBackends({"replicas_any": {"k": ENDPOINT.address}})
    assert is_kept(inherited)
    assert not is_kept(inherited, state="running")


def test_remote_backend_is_preferred_to_an_unready_local_one():
    inherited = InheritedBackends({"replicas": {"k": REMOTE}})
    desired = {**EMPTY, "replicas": {"k": LOCAL}}
    assert (
        inherited.keep_remote_backends(desired, (), {ENDPOINT.address})["replicas"]["k"] == REMOTE
    )
    assert inherited.keep_remote_backends(desired, ()) == desired


def test_published_port_does_not_prove_that_a_service_was_healthy():
    table = {"ports": {"tcp . 80": LOCAL}}
    assert not is_kept(InheritedBackends(table))
    assert is_kept(InheritedBackends(table), allowed={})


def test_remote_backend_is_kept_until_gossip_has_mentioned_it():
    table = {"replicas": {"remote": REMOTE, "local": LOCAL}, "shared_to": {"tcp . 80 . 1": REMOTE}}
    inherited = InheritedBackends(table)
    merged = inherited.keep_remote_backends(EMPTY, ())
    assert (merged["replicas"], merged["shared"]) == ({"remote": REMOTE}, {"tcp . 80": ""})
    assert inherited.keep_remote_backends(EMPTY, {"240.0.2.9"}) == EMPTY
    assert inherited.keep_remote_backends(EMPTY, ()) == EMPTY


def test_replica_name_does_not_prove_that_a_service_was_healthy():
    one = Service(
        deployment="a", workload="db", address="241.0.0.2", serves=DB.serves, replica=SLOT
    )
    allowed = {("a", "db"): [ServiceRecord(name="db-1", address=one.address, service=one)]}
    table = {"replicas": {"241.0.0.2 . tcp . 5 . 1": LOCAL}}
    assert not is_kept(InheritedBackends(table), allowed=allowed)
