"""Runs the broker checks on request; concurrent requests share one run."""

import asyncio
import socket
from collections.abc import AsyncIterator

from msgspec import Struct, field

from edge import tls, topics
from edge.api.broker import CHECKED_WITHIN, BrokerCheck, BrokerChecks
from edge.errors import EdgeError
from edge.mqtt.client import Broker
from edge.mqtt.connection import Settings
from edge.mqtt.events import Disconnected, Event, Message
from edge.names import FleetName
from hub.broker.checks import meanings
from hub.broker.checks.questions import NOBODY, ONE, OTHER, Interview
from hub.broker.checks.visitors import PATIENCE, Inbox
from hub.intake.writer import Desk
from hub.keys import authority
from hub.keys.authority import PROBE_PREFIX

MACHINES_MAX = 8


class Examiner(Struct):
    """Runs the checks next to the hub's own connection, which uses ``settings``."""

    desk: Desk
    broker: Broker
    settings: Settings
    heard: Inbox = field(default_factory=Inbox)
    trouble: str = ""
    """Why the hub last lost its connection."""

    def takes(self, event: Event) -> bool:
        """Inspect an MQTT event; return whether it was a probe client's message."""
        if isinstance(event, Disconnected):
            self.trouble = event.reason
        prefix = f"{topics.root(self._fleet)}/nodes/{PROBE_PREFIX}"
        if not isinstance(event, Message) or not event.topic.startswith(prefix):
            return False
        self.heard.put(event.payload)
        return True

    async def run(self) -> None:
        """Serve check requests until cancelled."""
        queue = self.desk.agenda
        queue.has_examiner = True
        try:
            while True:
                await queue.to_examine.wait()
                results = [each async for each in self._run_checks()]
                self.heard = Inbox()
                queue.examined(BrokerChecks(checks=tuple(results)))
        finally:
            queue.has_examiner = False
            stopped = meanings.unanswered("hub-login", "the hub is stopping")
            queue.examined(BrokerChecks(checks=(stopped,)))

    async def _run_checks(self) -> AsyncIterator[BrokerCheck]:
        is_connected = self.broker.is_connected
        yield meanings.answered(
            "hub-login", "" if is_connected else self.trouble, is_so=is_connected
        )
        if not is_connected:
            return
        deadline = asyncio.get_running_loop().time() + CHECKED_WITHIN
        ledger = self.desk.state.ledger
        members = (n for n, each in ledger.names.items() if not ledger.is_revoked(each))
        suite = Interview(
            fleet=self._fleet,
            devices=frozenset(members),
            hub=self.broker,
            heard=self.heard,
            logins={name: self._login(name) for name in (ONE, OTHER, NOBODY)},
            machines=await self._resolve_addresses(),
        )
        for name, check in suite.questions.items():
            try:
                async with asyncio.timeout_at(deadline):
                    passed, detail = await check()
            except (EdgeError, OSError) as error:
                yield meanings.unanswered(name, str(error) or "timed out")
            else:
                yield meanings.answered(name, detail, is_so=passed)
            if not suite.machines:
                return

    def _login(self, name: str) -> Settings:
        hub_keys = self.desk.identity
        if name == NOBODY:
            context = tls.client_context(hub_keys.ca_pem)
        else:
            credentials = authority.issue_probe(hub_keys.ca, name, self.desk.clock())
            context = tls.identified_context(
                hub_keys.ca_pem, credentials.certificate, credentials.key
            )
        return Settings(
            host=self.settings.host,
            port=self.settings.port,
            client_id=name,
            tls=context,
            judge=self.settings.judge,
            answer_within=PATIENCE,
        )

    async def _resolve_addresses(self) -> list[str]:
        """Resolve the broker's addresses, in the address family the hub uses."""
        host, loop = self.settings.host, asyncio.get_running_loop()
        family = socket.AF_INET6 if ":" in self.broker.own_address else socket.AF_INET
        try:
            async with asyncio.timeout(PATIENCE):
                records = await loop.getaddrinfo(host, None, family=family)
        except OSError:
            return [host]  # the first login will report the error
        return sorted({str(address[0]) for *_, address in records})[:MACHINES_MAX]

    @property
    def _fleet(self) -> FleetName:
        return FleetName(self.desk.state.ledger.fleet)
