"""Calls to devices over HTTPS: frames in, and a long poll for what comes back.

Two plain requests, so that a call goes wherever `edgectl` goes, through any proxy
(docs/adr/0014-calls.md).
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from edge.api.calls import Inbound, Outbound, Passed
from edge.documents import schemas
from edge.errors import RequestError, WireError
from edge.remote import frames
from edge.remote.frames import Frame
from hub.api import requests
from hub.api.polling import Poll
from hub.api.requests import BAD_REQUEST, NOT_FOUND
from hub.calls.mailboxes import Outgoing
from hub.fleet.rates import WAIT_MAX, Shares
from hub.intake.writer import Desk

BODY_MAX = 512 * 1024  # bytes: several of the largest frames, in base64
READS_CALLS = 5
"""The schema number since which devices answer calls."""
LOOK_EVERY = 1.0
"""Seconds after which whoever waits hears that the device went away."""
AWAY = 409


@dataclass(frozen=True, slots=True, kw_only=True)
class Calls:
    """The two requests."""

    desk: Desk
    poll: Poll
    bodies: Shares

    async def say(self, request: Request) -> Response:
        """Pass frames on to a device; the first one opens the call."""
        node = request.path_params["name"]
        self._check(node)
        address = request.client.host if request.client else ""
        with self.bodies.hold(address) as hold:
            found = _read(await requests.body(request, BODY_MAX, hold))
            for frame in found:
                self._admit(frame, node, request.state.operator)
                outgoing = Outgoing(node, frames.encode(frame))
                await self.desk.calls.to_devices.put(outgoing)
        return requests.as_json(Passed(frames=len(found)))

    async def hear(self, request: Request) -> Response:
        """Return what the device answered since, or when it does."""
        node, number = (request.path_params[each] for each in ("name", "call"))
        after = requests.number(request, "after", 0)
        loop, calls = asyncio.get_running_loop(), self.desk.calls
        ends_at = loop.time() + min(requests.wait(request), WAIT_MAX)
        call = _number(number)
        while True:
            self._check(node)
            box = calls.find(call, node)
            found = calls.fetch(box, after, self.desk.clock())
            if found:
                return requests.as_json(Inbound(frames=found, last=box.last))
            left = ends_at - loop.time()
            if left <= 0 or self.poll.is_closing:
                return requests.as_json(Inbound(last=box.last))
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left, LOOK_EVERY)):
                    await box.news.wait()

    def _check(self, node: str) -> None:
        """Refuse a call to a device that cannot hear it, with a clear word."""
        state = self.desk.state
        device = state.ledger.names.get(node, "")
        if not device or state.ledger.is_revoked(device):
            problem = f"there is no device {node[:63]!r}"
            raise RequestError(NOT_FOUND, "not-found", problem)
        presence, heard = state.presence.get(device), state.heard.get(device)
        if presence is not None and not presence.is_online:
            problem = f"{node} is not connected to the hub"
            raise RequestError(AWAY, "not-connected", problem)
        if heard is not None and schemas.read(heard.report.schemas) < READS_CALLS:
            problem = f"{node} runs an edge-node that answers no calls; upgrade it"
            raise RequestError(AWAY, "too-old", problem)

    def _admit(self, frame: Frame, node: str, reader: str) -> None:
        """Open a call that begins, with a word of who began it; find any other."""
        calls, trust = self.desk.calls, self.desk.state.ledger.trust
        if frame.kind == frames.GREETING:
            calls.open(frame.call, node, self.desk.clock())
            known = trust.operators if trust else ()
            name = next((each.name for each in known if each.key == reader), reader)
            text = f"{name} calls it; only the device can read what for"
            self.desk.tell("call", node, text, node=node, operator=name)
        else:
            calls.find(frame.call, node)


def _read(body: bytes) -> tuple[Frame, ...]:
    try:
        said = msgspec.json.decode(body, type=Outbound)
        return tuple(map(frames.decode, said.frames))
    except (msgspec.MsgspecError, UnicodeError, RecursionError, WireError) as error:
        problem = f"these are no frames of a call: {error}"
        raise RequestError(BAD_REQUEST, "malformed", problem) from error


def _number(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError as error:
        problem = "a call has a number of 32 hexadecimal digits"
        raise RequestError(BAD_REQUEST, "malformed", problem) from error
