"""The replication settings of a deployment whose replicas run different revisions."""

from msgspec.structs import replace

from edge.model import Volume
from edge.model.replication import Replicate
from node.replication.site import revisions_in_use, units
from tests.support import builders


def test_replication_ends_for_each_replica_with_its_own_update() -> None:
    plain = [
        replace(builders.workload(), name=name, volumes=(Volume(source=name, target="/data"),))
        for name in ("db", "queue")
    ]
    replicated = [replace(each, replicate=Replicate()) for each in plain]
    old = replace(builders.deployment(version=1), workloads=tuple(replicated))
    new = replace(old, version=2, fallback=1, workloads=tuple(plain))
    combined = revisions_in_use.combine_revisions(new, [(old, replicated[0]), (new, plain[1])])
    specs = units.replicated_units({"web": combined}, ["web/db.1", "web/queue.1"])
    assert [each.unit.id for each in specs] == ["web/db.1"]
