"""Creates the MQTT subscriptions of replicas, with their logins and network policy."""

from collections.abc import Callable
from functools import partial

from msgspec import Struct

from edge.model import Run, mqtt_trigger
from edge.model.metrics import Collect
from edge.services import policy
from node.containers.replica import Replica
from node.desired.agent import Agent
from node.functions import broker_lookup
from node.functions.broker_access import BrokerAccess
from node.functions.broker_password import AcceptedPassword
from node.functions.mqtt_trigger import MessageSink, MqttTrigger
from node.network import permissions, policy_view
from node.network.manager import NetworkManager
from node.runs.scheduler import JobScheduler

AccessConfig = tuple[str | bool, ...]


class SubscriptionFactory(Struct, frozen=True):
    """Serves both a function's ``run.topic`` and the entries of ``collect``."""

    agent: Agent
    runs: JobScheduler
    traffic: NetworkManager

    def access_config(self, replica: Replica, entry: Run | Collect) -> AccessConfig:
        """Return a subscription's credentials and permissions; a change needs a new connection."""
        source = mqtt_trigger.parse_trigger_url(entry.topic)
        may_call = any(source.host in {e.name, e.address} for e in self._services(replica))
        is_external = source.has_non_service_host and not may_call
        return (
            replica.secrets if entry.password_secret else "",
            replica.workload.files.get(entry.ca_file, ""),
            may_call,
            is_external and permissions.egress_policy(self.agent, replica).has_host_access,
        )

    def create(
        self,
        replica: Replica,
        entry: Run | Collect,
        sink: MessageSink,
        on_problem: Callable[[str], None],
    ) -> MqttTrigger:
        source = mqtt_trigger.parse_trigger_url(entry.topic)
        egress = partial(permissions.egress_policy, self.agent, replica)
        secret = f"{replica.deployment}/{entry.password_secret}"
        decrypt = partial(self.agent.device.decrypt_secret, secret)
        accepted = AcceptedPassword(self.agent, replica, entry) if entry.password_secret else None
        access = BrokerAccess(
            source=source,
            username=entry.username,
            read_password=decrypt if entry.password_secret else None,
            accepted=accepted,
            ca_pem=replica.workload.files.get(entry.ca_file, "") if entry.ca_file else None,
            has_clock=lambda: self.runs.now().has_clock,
            floor=self.runs.floor,
        )
        return MqttTrigger(
            client_id=f"{replica.slot} on {self.agent.device.name}",
            sink=sink,
            access=access,
            locate_broker=lambda: broker_lookup.find_broker(
                source,
                self._services(replica),
                self.traffic.container_info("").table,
                replica.deployment,
            ),
            route=lambda address, port: egress().permitted_endpoint(address, port),
            on_problem=on_problem,
            routes=self.traffic,
        )

    def _services(self, replica: Replica) -> tuple[policy.ServiceRecord, ...]:
        caller = (replica.deployment, replica.workload.name)
        deployments = policy_view.build_view(self.agent).for_caller(*caller)
        return policy.reachable_services(deployments, *caller)
