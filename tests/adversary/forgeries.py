"""Operator and root documents that the attacker tries to forge."""

from collections.abc import Callable

from edge.documents import Document, KeySet
from edge.model import Security, Volume
from tests.adversary import world
from tests.adversary.world import VICTIM
from tests.support import builders as a

FAR_AWAY = (a.workload("far", sites=("store-7",)),)


def host_access_deployment(number: int, **asked) -> Document:
    """Return a deployment at the attacker's site that requests host access."""
    workload = a.workload("far", sites=("store-7",), **asked)
    return a.deployment("far", number, workloads=(workload,), scope="seven")


FORGERIES: tuple[Callable[[int], Document], ...] = (
    world.web,
    lambda _: a.deployment("evil"),
    lambda number: a.tombstone("web", number),
    lambda number: a.revocation(number, devices=(world.VICTIM_ID,)),
    lambda _: a.voucher("mine", key=world.LEAKED.public),
    lambda number: a.trusted(
        number,
        root=KeySet(keys=(a.STRANGER.public,)),
        generation=world.GENERATION,
        operators=(a.operator(key=world.REMOVED.public),),
    ),
    lambda number: a.trusted(
        number, hubs=(a.hub_site(key=a.STRANGER.public),), generation=world.GENERATION + 1
    ),
    lambda number: a.voters(world.STOLEN, world.THIRD, version=number),
    a.upgrade,
    a.site_network,
    a.site_record,
    # With the scoped key: leave the scope, use up a name, or advance the time floor.
    lambda _: a.deployment("evil", scope="seven"),
    lambda _: world.own_voucher(),
    lambda number: world.node(VICTIM, number, site="store-7", scope="seven"),
    lambda number: a.deployment("web", number, workloads=FAR_AWAY, scope="seven"),
    lambda number: a.tombstone("web", number, scope="seven"),
    lambda number: a.deployment("far", number, workloads=FAR_AWAY, scope="seven"),
    lambda number: a.voters(world.THIRD, version=number, scope="seven"),
    lambda number: a.voters(world.FAR, version=number, site="store-7", scope="seven"),
    lambda number: a.deployment("new", 2**53 - number, workloads=FAR_AWAY, scope="seven"),
    lambda number: a.deployment("far", number, workloads=FAR_AWAY, scope="seven", issued_at=4.1e9),
    lambda number: a.site_network(number, scope="seven"),
    lambda number: a.site_network(number, site="store-7", scope="seven"),
    lambda number: a.site_record(number, site="store-7", values={"url": "evil"}),
    # Read other workloads' data on devices within the scope.
    lambda number: host_access_deployment(number, volumes=(Volume(source="/", target="/host"),)),
    lambda number: host_access_deployment(number, volumes=(Volume(source="/srv", target="/x"),)),
    lambda number: host_access_deployment(number, devices=("/dev/sda",)),
    lambda number: host_access_deployment(number, network="host"),
    lambda number: host_access_deployment(number, security=Security(capabilities=("SYS_ADMIN",))),
    lambda number: host_access_deployment(number, security=Security(seccomp=False)),
    lambda number: host_access_deployment(number, security=Security(privileges=True)),
)
"""Each takes a number between 1 and 9."""
