"""Try the broker when an operator asks; one round serves all who wait."""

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
    """Stands beside the hub's connection, which was made with ``settings``."""

    desk: Desk
    broker: Broker
    settings: Settings
    heard: Inbox = field(default_factory=Inbox)
    trouble: str = ""
    """Why the hub was not connected last."""

    def takes(self, event: Event) -> bool:
        """Look at what the hub hears; return whether it is a visitor's message."""
        if isinstance(event, Disconnected):
            self.trouble = event.reason
        ours = f"{topics.root(self._fleet)}/nodes/{PROBE_PREFIX}"
        if not isinstance(event, Message) or not event.topic.startswith(ours):
            return False
        self.heard.put(event.payload)
        return True

    async def run(self) -> None:
        """Serve until cancelled."""
        agenda = self.desk.agenda
        agenda.has_examiner = True
        try:
            while True:
                await agenda.to_examine.wait()
                found = [each async for each in self._round()]
                self.heard = Inbox()
                agenda.examined(BrokerChecks(checks=tuple(found)))
        finally:
            agenda.has_examiner = False
            stopped = meanings.unanswered("hub-login", "it is stopping")
            agenda.examined(BrokerChecks(checks=(stopped,)))

    async def _round(self) -> AsyncIterator[BrokerCheck]:
        is_in = self.broker.is_connected
        yield meanings.answered("hub-login", "" if is_in else self.trouble, is_so=is_in)
        if not is_in:
            return
        ends_at = asyncio.get_running_loop().time() + CHECKED_WITHIN
        ledger = self.desk.state.ledger
        members = (n for n, each in ledger.names.items() if not ledger.is_revoked(each))
        interview = Interview(
            fleet=self._fleet,
            devices=frozenset(members),
            hub=self.broker,
            heard=self.heard,
            logins={name: self._login(name) for name in (ONE, OTHER, NOBODY)},
            machines=await self._machines(),
        )
        for name, question in interview.questions.items():
            try:
                async with asyncio.timeout_at(ends_at):
                    is_so, detail = await question()
            except (EdgeError, OSError) as error:
                yield meanings.unanswered(name, str(error) or "the time is up")
            else:
                yield meanings.answered(name, detail, is_so=is_so)
            if not interview.machines:
                return

    def _login(self, name: str) -> Settings:
        me = self.desk.identity
        if name == NOBODY:
            context = tls.client_context(me.ca_pem)
        else:
            shown = authority.issue_probe(me.ca, name, self.desk.clock())
            context = tls.identified_context(me.ca_pem, shown.certificate, shown.key)
        return Settings(
            host=self.settings.host,
            port=self.settings.port,
            client_id=name,
            tls=context,
            judge=self.settings.judge,
            answer_within=PATIENCE,
        )

    async def _machines(self) -> list[str]:
        """Return the broker's addresses, of the family that the hub reaches it by."""
        host, loop = self.settings.host, asyncio.get_running_loop()
        family = socket.AF_INET6 if ":" in self.broker.own_address else socket.AF_INET
        try:
            async with asyncio.timeout(PATIENCE):
                found = await loop.getaddrinfo(host, None, family=family)
        except OSError:
            return [host]  # the first login says what is wrong with it
        return sorted({str(address[0]) for *_, address in found})[:MACHINES_MAX]

    @property
    def _fleet(self) -> FleetName:
        return FleetName(self.desk.state.ledger.fleet)
