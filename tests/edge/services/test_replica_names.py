"""The names by which single replicas are called."""

from edge.model import Scale, Serve
from edge.services import addresses, replica_names
from edge.services.replica_names import ReplicaNames
from tests.support import builders as a

SERVES = (Serve(port=80),)


def replicas_by_name(*workloads, caller=("shop", "web"), others=()):
    """Return name → replica ID for the caller, or → service name for a whole service."""
    shop = a.deployment("shop", workloads=(a.workload("web"), *workloads))
    deployments = {each.name: each for each in (shop, *others)}
    records = ReplicaNames(deployments, ["n2", "n1"]).reachable_names(*caller)
    return {each.name: each.service.replica or each.service.name for each in records}


def test_each_replica_has_a_short_and_a_full_name():
    assert replicas_by_name(a.workload("api", serves=SERVES, replicas=2)) == {
        "api": "shop/api",
        "api.shop.internal": "shop/api",
        "api-1": "shop/api.1",
        "api-1.shop.internal": "shop/api.1",
        "api-2": "shop/api.2",
        "api-2.shop.internal": "shop/api.2",
    }


def test_autoscaled_and_per_device_replicas_have_names():
    names = replicas_by_name(
        a.workload("api", serves=SERVES, replicas=1, scale=Scale(max=10_000, cpu=70)),
        a.workload("db", serves=SERVES, replicas=0, every="*"),
    )
    assert (names["api-64"], names["db-n2"]) == ("shop/api.64", "shop/db@n2")
    assert f"api-{replica_names.NAMED_REPLICAS_MAX + 1}" not in names


def test_workloads_and_aliases_keep_their_names():
    names = replicas_by_name(
        a.workload("api", serves=SERVES, replicas=3),
        a.workload("api-1"),
        a.workload("api-2", serves=SERVES, aliases=("api-3",)),
    )
    assert not {"api-1", "api-1.shop.internal"} & names.keys()
    assert names["api-2"] == names["api-2.shop.internal"] == names["api-3"] == "shop/api-2"
    assert names["api-3.shop.internal"] == "shop/api.3"


def test_network_policy_applies_to_replica_names():
    api = a.workload("api", serves=SERVES, replicas=1, accepts=("till/pos",))
    callers = tuple(a.workload(name, calls=("shop/api",)) for name in ("pos", "other"))
    till = [a.deployment("till", workloads=callers)]
    assert replicas_by_name(api, caller=("till", "pos"), others=till)["api-1"] == "shop/api.1"
    assert not replicas_by_name(api, caller=("till", "other"), others=till)


def test_replica_never_takes_the_address_of_a_service(monkeypatch):
    real = addresses.service_address
    monkeypatch.setattr(addresses, "service_address", lambda d, w: real(d, w.removesuffix(".1")))
    shop = a.deployment("shop", workloads=(a.workload("api", serves=SERVES, replicas=1),))
    records = ReplicaNames({"shop": shop}, []).reachable_names("shop", "api")
    by_name = {each.name: each.address for each in records}
    assert by_name["api"] != by_name["api-1"] == by_name["api-1.shop.internal"]
