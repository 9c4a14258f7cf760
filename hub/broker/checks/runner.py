"""Runs the broker checks on request; concurrent requests share one run."""

import asyncio
import socket
from collections.abc import AsyncIterator

from msgspec import Struct, field

from edge import tls, topics
from edge.api.broker import BROKER_CHECKS_TIMEOUT, BrokerCheck, BrokerChecks
from edge.errors import EdgeError
from edge.mqtt.client import MqttClient
from edge.mqtt.connection import MqttSettings
from edge.mqtt.events import Disconnected, MqttEvent, MqttMessage
from edge.names import FleetName
from hub.broker.checks import messages
from hub.broker.checks.conformance import ANONYMOUS_TEST_CLIENT, TEST_CLIENTS, BrokerCheckSuite
from hub.broker.checks.probe_clients import RECEIVE_TIMEOUT, ProbeInbox
from hub.intake.writer import StateWriter
from hub.keys import authority
from hub.keys.authority import BROKER_TEST_CN_PREFIX

MAX_BROKER_ADDRESSES = 8


class CheckRunner(Struct):
    """Runs the MQTT broker checks on request, using the hub's own connection and settings."""

    writer: StateWriter
    broker: MqttClient
    settings: MqttSettings
    inbox: ProbeInbox = field(default_factory=ProbeInbox)
    disconnect_reason: str = ""
    """Why the hub last lost its connection."""

    def consume_test_message(self, event: MqttEvent) -> bool:
        """Inspect an MQTT event; return whether it was a message from a check's test client."""
        if isinstance(event, Disconnected):
            self.disconnect_reason = event.reason
        prefix = f"{topics.root(self._fleet)}/nodes/{BROKER_TEST_CN_PREFIX}"
        if not isinstance(event, MqttMessage) or not event.topic.startswith(prefix):
            return False
        self.inbox.put(event.payload)
        return True

    async def run(self) -> None:
        """Serve check requests until cancelled."""
        queue = self.writer.queue
        queue.can_check_broker = True
        try:
            while True:
                await queue.broker_check_due.wait()
                results = [each async for each in self._run_checks()]
                self.inbox = ProbeInbox()
                queue.deliver_broker_check_results(BrokerChecks(checks=tuple(results)))
        finally:
            queue.can_check_broker = False
            stopped = messages.inconclusive_result("hub-login", "the hub is stopping")
            queue.deliver_broker_check_results(BrokerChecks(checks=(stopped,)))

    async def _run_checks(self) -> AsyncIterator[BrokerCheck]:
        is_connected = self.broker.is_connected
        detail = "" if is_connected else self.disconnect_reason
        yield messages.check_result("hub-login", detail, passed=is_connected)
        if not is_connected:
            return
        deadline = asyncio.get_running_loop().time() + BROKER_CHECKS_TIMEOUT
        ledger = self.writer.state.ledger
        members = (n for n, each in ledger.names.items() if not ledger.is_revoked(each))
        suite = BrokerCheckSuite(
            fleet=self._fleet,
            devices=frozenset(members),
            hub=self.broker,
            inbox=self.inbox,
            logins={name: self._login(name) for name in TEST_CLIENTS},
            addresses=await self._resolve_addresses(),
        )
        for name, check in suite.checks.items():
            try:
                async with asyncio.timeout_at(deadline):
                    passed, detail = await check()
            except (EdgeError, OSError) as error:
                yield messages.inconclusive_result(name, str(error) or "timed out")
            else:
                yield messages.check_result(name, detail, passed=passed)
            if not suite.addresses:
                return

    def _login(self, name: str) -> MqttSettings:
        hub_keys = self.writer.identity
        if name == ANONYMOUS_TEST_CLIENT:
            context = tls.client_context(hub_keys.ca_pem, protocol=tls.ALPN_MQTT)
        else:
            login = authority.issue_broker_test_certificate(hub_keys.ca, name, self.writer.clock())
            context = tls.identified_context(hub_keys.ca_pem, login.certificate, login.key)
        return MqttSettings(
            host=self.settings.host,
            port=self.settings.port,
            client_id=name,
            tls=context,
            check_certificate=self.settings.check_certificate,
            response_timeout=RECEIVE_TIMEOUT,
        )

    async def _resolve_addresses(self) -> list[str]:
        """Resolve the broker's addresses, in the address family the hub uses."""
        host = self.settings.host
        loop = asyncio.get_running_loop()
        family = socket.AF_INET6 if ":" in self.broker.local_address else socket.AF_INET
        try:
            async with asyncio.timeout(RECEIVE_TIMEOUT):
                records = await loop.getaddrinfo(host, None, family=family)
        except OSError:
            return [host]  # the first login will report the error
        return sorted({str(address[0]) for *_, address in records})[:MAX_BROKER_ADDRESSES]

    @property
    def _fleet(self) -> FleetName:
        return FleetName(self.writer.state.ledger.fleet)
