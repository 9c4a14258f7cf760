"""Fifteen MQTT conformance checks that are safe to run against a broker in use.

- Two probe clients act as devices. The hub uses its existing connection, because a second one with
  its name would close that.
- Only probe clients try things that a broker may answer by closing the connection.
- All messages use the probes' topics, to which no device or dashboard subscribes. Retained messages
  and sessions are removed afterwards.
- A missing message counts as blocked only if a control message does arrive.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from edge import topics
from edge.errors import EdgeError, Unreachable
from edge.mqtt.connection import LastWill, MqttSettings
from edge.names import FleetName, NodeName
from edge.util.units import KIB
from hub.broker.checks import probe_clients
from hub.broker.checks.probe_clients import FORBIDDEN_MESSAGE_WAIT, ProbeClient, ProbeInbox
from hub.broker.publisher import MessageSink
from hub.keys.authority import BROKER_TEST_CN_PREFIX

TEST_CLIENT_A = NodeName(f"{BROKER_TEST_CN_PREFIX}a")
TEST_CLIENT_B = NodeName(f"{BROKER_TEST_CN_PREFIX}b")
ANONYMOUS_TEST_CLIENT = NodeName(f"{BROKER_TEST_CN_PREFIX}c")
"""The name of the test client that connects without a certificate."""
TEST_CLIENTS = (TEST_CLIENT_A, TEST_CLIENT_B, ANONYMOUS_TEST_CLIENT)
LARGE_MESSAGE_BYTES = 1023 * KIB  # with its topic, the largest packet that devices accept
MIN_TEST_MESSAGES = 50
MAX_RETAINED_TEST_MESSAGES = 1200
MAX_QUEUED_TEST_MESSAGES = 6000
"""Bounds on the number of test messages. A check sends two messages per device in the fleet.

The maximums are just above the usual limits of MQTT brokers.
"""
PUBLISH_BATCH_SIZE = 10  # half of the hub's in-flight limit
SESSION_EXPIRY = 120  # seconds
TEST_PAYLOAD_BYTES = 16
CLUSTER_SYNC_DELAY = 1.0
"""Seconds for a cluster to propagate a change to all its machines."""
RECONNECT_DELAY = 1.0
"""Seconds that a test client waits before it reconnects to another broker in a cluster.

If a client connects twice within one second, ejabberd may keep the older connection.
"""

CheckOutcome = tuple[bool, str]
"""Whether the check passed, and a detail for the message."""


class BrokerCheckSuite(Struct, kw_only=True):
    """One run of the MQTT broker checks; a check that cannot run raises `EdgeError`."""

    fleet: FleetName
    devices: frozenset[str]
    hub: MessageSink
    inbox: ProbeInbox
    """The probe messages that the hub received."""
    logins: Mapping[str, MqttSettings]
    addresses: Sequence[str]
    """The broker's IP addresses. The login check removes any that refuse the login."""
    last_address: dict[str, str] = field(default_factory=dict)
    """The address that each probe client used last."""

    @property
    def checks(self) -> Mapping[str, Callable[[], Awaitable[CheckOutcome]]]:
        """Return the broker checks by name, in order; they run after the hub's login check."""
        return {
            "device-login": self._device_login,
            "no-certificate": lambda: self._on_each_address(self._rejects_anonymous),
            "own-topics": lambda: self._on_each_address(self._device_receives),
            "other-topics": lambda: self._on_each_address(
                partial(self._hides_topics, TEST_CLIENT_B)
            ),
            "report": lambda: self._on_each_address(self._hub_receives),
            "forged-report": lambda: self._on_each_address(self._drops_forgery),
            "second-connection": lambda: self._closes_first_connection(0),
            "second-machine": self._second_machine,
            "client-id": self._client_id,
            "capitals": self._case_sensitivity,
            "large-message": self._large_message,
            "last-will": self._last_will,
            "retained": self._retained,
            "queue": self._queue,
        }

    async def _device_login(self) -> CheckOutcome:
        failures: dict[str, str] = {}
        for index, address in enumerate(self.addresses):
            try:
                async with self._connect(TEST_CLIENT_A, index=index):
                    pass
            except EdgeError as error:
                failures[address] = f"at {address}, {error}"
        self.addresses = [each for each in self.addresses if each not in failures]
        detail = "; ".join(failures.values()) or f"at {', '.join(self.addresses)}"
        return not failures, detail

    async def _rejects_anonymous(self, index: int) -> bool:
        with suppress(Unreachable):
            async with self._connect(ANONYMOUS_TEST_CLIENT, index=index):
                return False
        return True

    async def _device_receives(self, index: int) -> bool:
        topic = topics.desired(self.fleet, TEST_CLIENT_A)
        async with self._connect(TEST_CLIENT_A, topic, index=index) as client:
            return await self._reaches(client, topic)

    async def _hub_receives(self, index: int) -> bool:
        async with self._connect(TEST_CLIENT_A, index=index) as client:
            await client.publish(topics.report(self.fleet, TEST_CLIENT_A), token := self._token())
            return bool(await self.inbox.count(token))

    async def _hides_topics(self, owner: NodeName, index: int) -> bool:
        own = topics.desired(self.fleet, TEST_CLIENT_A)
        other = topics.desired(self.fleet, owner)
        async with self._connect(TEST_CLIENT_A, own, other, index=index) as client:
            await self.hub.publish(other, token := self._token())
            if not await self._reaches(client, own) and not await client.wait_closed(0):
                raise Unreachable("the test client receives no messages at all")
            return not await client.inbox.count(token, within=FORBIDDEN_MESSAGE_WAIT)

    async def _drops_forgery(self, index: int) -> bool:
        async with self._connect(TEST_CLIENT_B, index=index) as other:
            await other.publish(topics.report(self.fleet, TEST_CLIENT_A), token := self._token())
        if not await self._hub_receives(index):
            raise Unreachable("the hub receives no messages at all")
        return not await self.inbox.count(token, within=FORBIDDEN_MESSAGE_WAIT)

    async def _closes_first_connection(self, index: int) -> CheckOutcome:
        async with self._connect(TEST_CLIENT_A) as first, self._connect(TEST_CLIENT_A, index=index):
            return await first.wait_closed(), ""

    async def _second_machine(self) -> CheckOutcome:
        if len(self.addresses) == 1:
            return True, "cluster check skipped: only one broker address responds"
        return await self._closes_first_connection(-1)

    async def _client_id(self) -> CheckOutcome:
        async with self._connect(TEST_CLIENT_A) as client:
            with suppress(Unreachable):
                async with self._connect(TEST_CLIENT_B, client_id=TEST_CLIENT_A):
                    pass
            return not await client.wait_closed(FORBIDDEN_MESSAGE_WAIT), ""

    async def _case_sensitivity(self) -> CheckOutcome:
        """Check whether the broker treats user names as case-sensitive.

        This uses a test client's name: logging in as ``hub`` might disconnect the hub.
        """
        if await self._hides_topics(NodeName(TEST_CLIENT_A.upper()), 0):
            return True, ""
        if not await self._hides_topics(TEST_CLIENT_B, 0):
            raise Unreachable("the broker lets every device read every topic")
        if "hub" in self.devices:
            return False, ""
        return True, "the broker ignores case in user names; harmless, as 'hub' is a reserved name"

    async def _large_message(self) -> CheckOutcome:
        topic = topics.mesh(self.fleet, TEST_CLIENT_A, TEST_CLIENT_B)
        async with (
            self._connect(TEST_CLIENT_A, topic) as client,
            self._connect(TEST_CLIENT_B, index=-1) as other,
        ):
            await other.publish(topic, token := self._token())
            if not await client.inbox.count(token):
                raise Unreachable("even a small test message does not arrive")
            large = self._token(LARGE_MESSAGE_BYTES)
            sent = await other.connection.publish(topic, large, 1, retain=False)
            return bool(sent and await client.inbox.count(large)), ""

    async def _last_will(self) -> CheckOutcome:
        topic = topics.event(self.fleet, TEST_CLIENT_A)
        will = LastWill(topic=topic, payload=self._token(), retain=False)
        async with self._connect(TEST_CLIENT_A, index=-1, will=will) as client:
            client.connection.close_and_wake_waiters("connection closed to test the MQTT last will")
        return bool(await self.inbox.count(will.payload)), ""

    async def _retained(self) -> CheckOutcome:
        tokens = self._tokens(MAX_RETAINED_TEST_MESSAGES)
        wildcard = topics.mesh(self.fleet, TEST_CLIENT_A, NodeName("+"))
        messages = {wildcard.replace("+", str(n)): each for n, each in enumerate(tokens)}
        counts: list[int] = []
        try:
            await self._publish(list(messages.items()), retain=True)
            for index in range(len(self.addresses)):
                async with self._connect(TEST_CLIENT_A, wildcard, index=index) as client:
                    counts.append(await client.inbox.count(*tokens, within=CLUSTER_SYNC_DELAY))
        finally:
            await self._publish([(each, b"") for each in messages], retain=True)
        detail = f"{max(counts)} of {len(tokens)} arrived"
        if min(counts) < max(counts):
            detail += ", but not on every machine of the broker cluster; the hub works around this"
        return max(counts) == len(tokens), detail

    async def _queue(self) -> CheckOutcome:
        tokens = self._tokens(MAX_QUEUED_TEST_MESSAGES)
        topic = topics.desired(self.fleet, TEST_CLIENT_A)
        async with self._connect(TEST_CLIENT_A, topic, session_for=SESSION_EXPIRY):
            pass
        await self._publish([(topic, each) for each in tokens], retain=False)
        # This connection requests no session, so the old session ends with it.
        async with self._connect(TEST_CLIENT_A, index=-1, clean_start=False) as client:
            count = await client.inbox.count(*tokens)
        return count == len(tokens), f"{count} of {len(tokens)} arrived"

    async def _on_each_address(self, check: Callable[[int], Awaitable[bool]]) -> CheckOutcome:
        failed = [each for index, each in enumerate(self.addresses) if not await check(index)]
        return not failed, f"at {', '.join(failed)}" if failed else ""

    async def _reaches(self, client: ProbeClient, topic: str) -> bool:
        token = self._token()
        for timeout in (CLUSTER_SYNC_DELAY, probe_clients.RECEIVE_TIMEOUT):
            await self.hub.publish(topic, token)
            if await client.inbox.count(token, within=timeout):
                return True
        return False

    async def _publish(self, messages: list[tuple[str, bytes]], *, retain: bool) -> None:
        for start in range(0, len(messages), PUBLISH_BATCH_SIZE):
            batch = messages[start : start + PUBLISH_BATCH_SIZE]
            await asyncio.gather(*(self.hub.publish(*e, retain=retain) for e in batch))

    @asynccontextmanager
    async def _connect(
        self, name: str, *filters: str, index: int = 0, **changes: object
    ) -> AsyncIterator[ProbeClient]:
        login = self.logins[name]
        address = self.addresses[index]
        if name != ANONYMOUS_TEST_CLIENT and self.last_address.get(name, address) != address:
            await asyncio.sleep(RECONNECT_DELAY)
        self.last_address[name] = address
        login = replace(login, through=(address, login.port), **changes)
        async with probe_clients.connect_probe(login, self.inbox.expected, *filters) as client:
            yield client

    def _token(self, size: int = TEST_PAYLOAD_BYTES) -> bytes:
        """Return a random test payload, and register it as an expected message."""
        self.inbox.expected.add(token := os.urandom(size))
        return token

    def _tokens(self, limit: int) -> list[bytes]:
        count = min(max(2 * len(self.devices), MIN_TEST_MESSAGES), limit)
        return [self._token() for _ in range(count)]
