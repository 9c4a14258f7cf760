"""DNS names and virtual addresses of single replicas, such as ``api-2``, for clusters.

A workload that may call a service may also call each of its replicas. The address of a replica is
translated on the caller's device, so only that device needs to know it.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge import names
from edge.documents import Deployment
from edge.model import Workload
from edge.placement import slot_kinds
from edge.services import addresses, policy
from edge.services.policy import Service, ServiceRecord

NAMED_REPLICAS_MAX = 64
"""The most replicas of one workload that get a name. Each adds to every caller's hosts file."""


class ReplicaNames:
    """Adds the names of replicas to the service names of one device's workloads."""

    def __init__(
        self, deployments: Mapping[str, Deployment], devices: Sequence[str], site: str = ""
    ) -> None:
        """``devices`` are the names of the site's devices."""
        self._deployments = deployments
        self._site = site
        self._devices = sorted(devices)
        self._owners = {each.address: each.name for each in policy.list_services(deployments)}
        """Virtual address → the service or replica that has it."""

    def reachable_names(
        self, deployment: str, workload: str, deployments: Mapping[str, Deployment] | None = None
    ) -> tuple[ServiceRecord, ...]:
        """Return the services and single replicas that a workload may call, sorted by name.

        A replica gets no record if a service, an alias or another workload already has its name.
        ``deployments`` replaces the device's own view of the deployments. It is needed during a
        rollout, when other revisions may apply to this caller.
        """
        deployments = deployments or self._deployments
        services = policy.reachable_services(deployments, deployment, workload)
        if not services:
            return ()
        own = deployments[deployment].workloads
        (caller,) = (each for each in own if each.name == workload)
        taken = {*policy.service_name_aliases(deployment, own, caller), *caller.hosts}
        taken.update(each.name for each in own)
        records = {each.name: each for each in services}
        for service in services:
            for record in self._replica_records(service, taken, deployments):
                records.setdefault(record.name, record)
        return tuple(records[name] for name in sorted(records))

    def _replica_records(
        self, record: ServiceRecord, taken: Collection[str], deployments: Mapping[str, Deployment]
    ) -> Iterator[ServiceRecord]:
        service = record.service
        label, dot, domain = record.name.partition(".")
        if label != service.workload:  # an alias
            return
        workloads = deployments[service.deployment].workloads_by_name
        for slot in self._slots(service.deployment, workloads[label])[:NAMED_REPLICAS_MAX]:
            site, number = names.site_and_number(slot)
            host = f"{label}-{number if site else names.parts_of(slot)[2]}"
            if names.is_name(host) and host not in workloads and (dot or host not in taken):
                replica = self._replica(service, slot)
                name = f"{host}{dot}{domain}"
                yield ServiceRecord(name=name, address=replica.address, service=replica)

    def _slots(self, deployment: str, workload: Workload) -> Sequence[str]:
        if workload.run:
            return []
        if workload.every == slot_kinds.ONE_REPLICA_PER_SITE:
            has_several = workload.replicas and names.matches_site(workload.sites, self._site)
            return slot_kinds.site_slots(deployment, workload, self._site) if has_several else []
        if workload.every:
            return [names.node_slot(deployment, workload.name, each) for each in self._devices]
        count = min(slot_kinds.max_replicas(workload), NAMED_REPLICAS_MAX)
        return [names.numbered_slot(deployment, workload.name, each + 1) for each in range(count)]

    def _replica(self, service: Service, slot: str) -> Service:
        """Return a service whose only backend is this replica, at an address that is free."""
        seed = names.replica_of(slot)
        address = addresses.service_address(service.deployment, seed)
        while self._owners.setdefault(address, slot) != slot:
            seed += "+"
            address = addresses.service_address(service.deployment, seed)
        return replace(service, address=address, replica=slot, aliases=(), is_spread=False)
